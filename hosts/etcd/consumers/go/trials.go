package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

// The server's CPU time for a put, without watches and with 10,000 streams that watch quiet prefixes.
func idleStreams() {
	writer := connect()
	cost := func() float64 {
		before, puts := cpuSeconds(), 0
		for began := time.Now(); time.Since(began) < 8*time.Second; puts++ {
			must(writer.Put(background, fmt.Sprint("written/", puts%100), "value"))
		}
		return (cpuSeconds() - before) * 1000 / float64(puts)
	}
	alone := cost()
	parallel(10, 10, func(connection int) {
		watches := pb.NewWatchClient(connect().ActiveConnection())
		for i := 0; i < 1000; i++ {
			watchQuietPrefix(must(watches.Watch(background)), connection*1000+i, 1)
		}
	})
	beside := cost()
	fmt.Printf("a put takes %.2f CPU ms alone, and %.2f beside the streams: %.2f times\n", alone, beside, beside/alone)
}

func manyWatches() {
	began := time.Now()
	stream := must(pb.NewWatchClient(connect().ActiveConnection()).Watch(background))
	for first := 0; first < 100000; first += 1000 {
		watchQuietPrefix(stream, first, 1000)
	}
	fmt.Printf("100,000 watches on one stream in %.1f s\n", time.Since(began).Seconds())
}

func watchQuietPrefix(stream pb.Watch_WatchClient, first, count int) {
	for i := first; i < first+count; i++ {
		create := &pb.WatchCreateRequest{Key: []byte(fmt.Sprint("quiet/", i, "/")), RangeEnd: []byte(fmt.Sprint("quiet/", i, "0"))}
		must(0, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	}
	for i := first; i < first+count; i++ {
		if response := must(stream.Recv()); response.Canceled {
			log.Fatalf("watch %d is refused: %s", i, response.CancelReason)
		}
	}
}

// The longest wait of another client's puts around the revoke of 400,000 keys, and whether its watch stream lasts.
func largeRevoke() {
	client, other := connect(), connect()
	lease := must(client.Grant(background, 3600)).ID
	parallel(4000, 16, func(batch int) {
		puts := make([]clientv3.Op, 100)
		for i := range puts {
			puts[i] = clientv3.OpPut(fmt.Sprintf("revoked/%02d/%04d", i, batch), "value", clientv3.WithLease(lease))
		}
		must(client.Txn(background).Then(puts...).Commit())
	})
	stream := must(pb.NewWatchClient(other.ActiveConnection()).Watch(background))
	watchQuietPrefix(stream, 0, 1)
	go client.Revoke(background, lease)
	var longest, stalled time.Duration
	for puts := 0; puts < 1000; puts++ {
		began := time.Now()
		other.Put(background, "written", "")
		if waited := time.Since(began); waited > 100*time.Millisecond {
			if stalled += waited; waited > longest {
				longest = waited
			}
		}
	}
	if left := must(other.Get(background, "revoked/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count; left != 0 {
		log.Fatalf("%d keys are left", left)
	}
	must(other.Put(background, "quiet/0/", ""))
	_, err := stream.Recv()
	fmt.Printf("puts stall for %.1f s, %.1f s at most; the watch's error: %v\n", stalled.Seconds(), longest.Seconds(), err)
}

func parallel(jobs, workers int, run func(job int)) {
	var next atomic.Int64
	var done sync.WaitGroup
	for i := 0; i < workers; i++ {
		done.Add(1)
		go func() {
			defer done.Done()
			for job := int(next.Add(1)); job <= jobs; job = int(next.Add(1)) {
				run(job - 1)
			}
		}()
	}
	done.Wait()
}

func cpuSeconds() float64 {
	fields := strings.Fields(string(must(os.ReadFile("/proc/" + os.Args[3] + "/stat"))))
	return (must(strconv.ParseFloat(fields[13], 64)) + must(strconv.ParseFloat(fields[14], 64))) / 100
}
