package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3/concurrency"
	"go.etcd.io/etcd/etcdserver/api/v3rpc/rpctypes"
)

// Opens a session of LOCK_TTL seconds, and takes a lock at SIGUSR1. It holds the lock until the session ends.
func holder() {
	signal.Ignore(syscall.SIGUSR2)
	<-lockAtSignal().Done()
	log.Fatal("the session is lost")
}

// Like holder, but renews every second however long an outage lasts. SIGUSR2 says that the old cluster has stopped.
func tirelessHolder() {
	stopped := make(chan os.Signal, 1)
	signal.Notify(stopped, syscall.SIGUSR2)
	session := lockAtSignal()
	session.Orphan()
	for ; ; time.Sleep(time.Second) {
		isAfterOutage := len(stopped) > 0
		attempt, cancel := context.WithTimeout(background, time.Second)
		_, err := session.Client().KeepAliveOnce(attempt, session.Lease())
		cancel()
		if err == rpctypes.ErrLeaseNotFound {
			log.Fatal(err)
		} else if err == nil && isAfterOutage {
			fmt.Println("renewed after the outage")
		}
	}
}

func lockAtSignal() *concurrency.Session {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	session := must(concurrency.NewSession(connect(), concurrency.WithTTL(must(strconv.Atoi(os.Getenv("LOCK_TTL"))))))
	fmt.Printf("lease %x\n", session.Lease())
	<-signals
	mutex := concurrency.NewMutex(session, "lock")
	retry(mutex.Lock)
	fmt.Println("token", mutex.Header().Revision)
	return session
}
