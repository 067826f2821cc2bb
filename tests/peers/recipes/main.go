// Command recipes is the load of the benchmark's section `recipes` for etcd, with etcd's own Go recipes.
// tests/bench/src/recipes.rs has the same load for Quorate.
//
// Once all clients are connected, it answers each line of its input with the number of finished operations.
// It exits at the end of its input, or with 1 after an error.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	recipe "go.etcd.io/etcd/client/v3/experimental/recipes"
)

var finished atomic.Int64

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "client addresses of the members, separated by commas")
	name := flag.String("name", "bench", "name of the lock or the queue")
	job := flag.String("job", "job", "content of each job")
	holders := flag.Int("holders", 0, "clients that take and release the lock")
	producers := flag.Int("producers", 0, "clients that add jobs")
	consumers := flag.Int("consumers", 0, "clients that take jobs")
	window := flag.Int("window", 1, "producers wait while this many of their jobs are not taken")
	flag.Parse()

	members, connected := strings.Split(*endpoints, ","), 0
	begin, untaken := make(chan struct{}), make(chan struct{}, *window)
	start := func(count int, work func(*clientv3.Client)) {
		for range count {
			client := must(clientv3.New(clientv3.Config{Endpoints: []string{members[connected%len(members)]}}))
			must(client.Get(context.Background(), "none"))
			connected++
			go func() { <-begin; work(client) }()
		}
	}
	start(*holders, func(client *clientv3.Client) {
		mutex := concurrency.NewMutex(must(concurrency.NewSession(client)), *name)
		for {
			check(mutex.Lock(context.Background()))
			finished.Add(1)
			check(mutex.Unlock(context.Background()))
		}
	})
	start(*producers, func(client *clientv3.Client) {
		for queue := recipe.NewQueue(client, *name); ; {
			untaken <- struct{}{}
			check(queue.Enqueue(*job))
		}
	})
	start(*consumers, func(client *clientv3.Client) {
		for queue := recipe.NewQueue(client, *name); ; {
			must(queue.Dequeue())
			finished.Add(1)
			<-untaken
		}
	})
	close(begin)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fmt.Println(finished.Load())
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
