// Runs a workload or a measurement on etcd's Go client: clientv3 COMMAND ENDPOINTS [SERVER_PID].
// TLS files come from the variables of etcdctl.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/pkg/transport"
)

var background = context.Background()

func main() {
	log.SetFlags(0)
	commands := map[string]func(){
		"workload": workload, "idle-streams": idleStreams, "many-watches": manyWatches, "large-revoke": largeRevoke,
		"holder": holder, "tireless-holder": tirelessHolder,
	}
	if len(os.Args) < 3 || commands[os.Args[1]] == nil {
		log.Fatal("usage: clientv3 workload|idle-streams|many-watches|large-revoke|holder|tireless-holder ENDPOINTS [SERVER_PID]")
	}
	commands[os.Args[1]]()
}

func connect() *clientv3.Client {
	config := clientv3.Config{Endpoints: strings.Split(os.Args[2], ",")}
	if authority := os.Getenv("ETCDCTL_CACERT"); authority != "" {
		files := transport.TLSInfo{
			TrustedCAFile: authority, CertFile: os.Getenv("ETCDCTL_CERT"), KeyFile: os.Getenv("ETCDCTL_KEY"),
		}
		config.TLS = must(files.ClientConfig())
	}
	return must(clientv3.New(config))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
