// Command client uses a cluster through etcd's Go client and its concurrency package while members are
// killed, and checks their guarantees: a mutex has one holder, transactions preserve sums, leaders are
// elected and observed in order, a watch receives every event once, and leases live as long as they are
// renewed.
//
// It prints "going on" when every part has made progress, and waits for a line on its input before the next
// round. At the end of its input it stops, runs the final checks, and exits with 1 if a guarantee was
// violated.
package main

import (
	"bufio"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

type part struct {
	name string
	runs func(*run)
	// Number of operations that count as progress of this part.
	need int
}

func parts() []part {
	return []part{
		{"mutex", (*run).mutex, 10},
		{"transfers", (*run).transfers, 200},
		{"audits", (*run).audits, 10},
		{"elections", (*run).elections, 5},
		{"observed", (*run).observe, 5},
		{"watched", (*run).watch, 100},
		{"progress", nil, 2},
		{"kept", (*run).keep, 2},
		{"expired", (*run).expire, 1},
	}
}

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "client addresses of the members, separated by commas")
	careless := flag.Bool("careless", false, "violate every guarantee on purpose, to test the checks")
	rest := flag.Duration("rest", 0, "pause of each worker between two operations")
	user := flag.String("user", "", "name:password: run the TLS test as this user, who may access everything below app/")
	files := transport.TLSInfo{}
	flag.StringVar(&files.TrustedCAFile, "ca", "", "file with the certificate authority of the members")
	flag.StringVar(&files.CertFile, "cert", "", "file with the client's certificate")
	flag.StringVar(&files.KeyFile, "key", "", "file with the key of the client's certificate")
	flag.Parse()
	if *user != "" {
		if err := secured(strings.Split(*endpoints, ","), *user, files); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	r := newRun(strings.Split(*endpoints, ","), *careless, *rest)
	r.open()
	var all sync.WaitGroup
	for _, part := range parts() {
		if part.runs != nil {
			all.Go(func() { part.runs(r) })
		}
	}
	input := bufio.NewScanner(os.Stdin)
	for r.await() {
		fmt.Println("going on")
		if !input.Scan() {
			break
		}
	}
	r.stop()
	all.Wait()
	if !r.verdict() {
		os.Exit(1)
	}
}
