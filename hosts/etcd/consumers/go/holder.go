package main

import (
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"go.etcd.io/etcd/clientv3/concurrency"
)

// Opens a session of LOCK_TTL seconds, and takes a lock at SIGUSR1. It holds the lock until the session ends.
func holder() {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	session := must(concurrency.NewSession(connect(), concurrency.WithTTL(must(strconv.Atoi(os.Getenv("LOCK_TTL"))))))
	fmt.Printf("lease %x\n", session.Lease())
	<-signals
	mutex := concurrency.NewMutex(session, "lock")
	retry(mutex.Lock)
	fmt.Println("token", mutex.Header().Revision)
	<-session.Done()
	log.Fatal("the session is lost")
}
