package main

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
)

// Four sessions take turns at a mutex, and each holder writes a key that a fifth client watches. It runs until it is
// killed, and exits at a lost session, at two holders, at a fencing token that does not rise, and at a missed event.
func workload() {
	watcher := connect()
	events := watcher.Watch(background, "count", clientv3.WithRev(1))
	var holders, lastToken atomic.Int64
	for i := 0; i < 4; i++ {
		go contend(&holders, &lastToken)
	}
	var version int64
	for response := range events {
		if err := response.Err(); err != nil {
			log.Fatal("the watch has failed: ", err)
		}
		for _, event := range response.Events {
			if version++; event.Kv.Version != version {
				log.Fatalf("expected version %d, got %d", version, event.Kv.Version)
			}
			if version%20 == 0 {
				fmt.Println("handovers:", version)
			}
		}
	}
	log.Fatal("the watch has ended")
}

func contend(holders, lastToken *atomic.Int64) {
	client := connect()
	session := must(concurrency.NewSession(client, concurrency.WithTTL(30)))
	go func() {
		<-session.Done()
		log.Fatal("a session is lost")
	}()
	mutex := concurrency.NewMutex(session, "mutex")
	for {
		retry(mutex.Lock)
		if holders.Add(1) != 1 {
			log.Fatal("two clients hold the mutex")
		}
		var token int64
		retry(func(ctx context.Context) error {
			write := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpGet(mutex.Key()), clientv3.OpPut("count", ""))
			response, err := write.Commit()
			if err == nil && !response.Succeeded {
				log.Fatal("a holder has lost its key")
			} else if err == nil {
				token = response.Responses[0].GetResponseRange().Kvs[0].CreateRevision
			}
			return err
		})
		if earlier := lastToken.Swap(token); token <= earlier {
			log.Fatalf("token %d follows %d", token, earlier)
		}
		time.Sleep(10 * time.Millisecond)
		holders.Add(-1)
		retry(mutex.Unlock)
	}
}

// As with etcd, a write fails if its member or the leader does.
func retry(call func(context.Context) error) {
	for call(background) != nil {
		time.Sleep(50 * time.Millisecond)
	}
}
