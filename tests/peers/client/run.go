package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	// Timeout of a request. Its outcome is unknown afterwards.
	patience = 5 * time.Second
	// Pause between two attempts.
	pause = 20 * time.Millisecond
	// Longer than any outage. A request that fails for this time is a violation.
	outage = 60 * time.Second
	// TTL of sessions in seconds: longer than an election plus the time until a client notices a dead member.
	sessionTTL = 15
)

// run is the state shared by all parts.
type run struct {
	endpoints []string
	careless  bool
	rest      time.Duration
	// Cancelled when the parts have to stop.
	ctx  context.Context
	stop context.CancelFunc
	// Protected by mu.
	mu      sync.Mutex
	counts  map[string]int
	seen    map[string]int
	broken  map[string]int
	changed chan struct{}
}

func newRun(endpoints []string, careless bool, rest time.Duration) *run {
	ctx, stop := context.WithCancel(context.Background())
	return &run{
		endpoints: endpoints, careless: careless, rest: rest, ctx: ctx, stop: stop,
		counts: map[string]int{}, seen: map[string]int{}, broken: map[string]int{}, changed: make(chan struct{}, 1),
	}
}

// connect creates a separate client, as different programs would have.
func (r *run) connect() *clientv3.Client {
	config := clientv3.Config{
		Endpoints: r.endpoints, DialTimeout: patience, DialKeepAliveTime: time.Second, DialKeepAliveTimeout: time.Second, Logger: zap.NewNop(),
	}
	client, err := clientv3.New(config)
	if err != nil {
		fmt.Fprintln(os.Stderr, "creating a client failed:", err)
		os.Exit(2)
	}
	return client
}

// session creates a session that is renewed until the program ends. If it ends earlier, that is a violation.
func (r *run) session(client *clientv3.Client) *concurrency.Session {
	var session *concurrency.Session
	r.insist("a session", func(context.Context) (err error) {
		session, err = concurrency.NewSession(client, concurrency.WithTTL(sessionTTL))
		return err
	})
	if session == nil {
		os.Exit(r.exit())
	}
	go func() {
		<-session.Done()
		if r.goesOn() {
			r.breaks("a renewed session has ended")
		}
	}()
	return session
}

// shared returns a name that all workers of a part use. With -careless, every worker gets its own name.
func (r *run) shared(name string, number int) string {
	if r.careless {
		return fmt.Sprint(name, number)
	}
	return name
}

func (r *run) goesOn() bool { return r.ctx.Err() == nil }

// rests pauses between two operations, and returns whether the worker goes on. All workers wake at the same
// time, so that they compete.
func (r *run) rests() bool {
	time.Sleep(time.Until(time.Now().Add(r.rest).Truncate(r.rest)))
	return r.goesOn()
}

// did counts an operation of a part.
func (r *run) did(part string) {
	r.mu.Lock()
	r.counts[part]++
	r.mu.Unlock()
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// breaks records a violated guarantee.
func (r *run) breaks(format string, arguments ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.broken[fmt.Sprintf(format, arguments...)]++
}

// insist repeats an operation until it succeeds.
func (r *run) insist(what string, operation func(context.Context) error) bool {
	var last error
	for deadline := time.Now().Add(outage); time.Now().Before(deadline); time.Sleep(pause) {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		last = operation(ctx)
		cancel()
		if last == nil {
			return true
		}
	}
	r.breaks("%s did not succeed within %v: %v", what, outage, last)
	return false
}

// await waits until every part has made progress since the last call.
func (r *run) await() bool {
	limit := time.After(outage)
	for {
		var idle []string
		r.mu.Lock()
		for _, part := range parts() {
			if r.counts[part.name] < r.seen[part.name]+part.need {
				idle = append(idle, part.name)
			}
		}
		if len(idle) == 0 {
			r.seen = maps.Clone(r.counts)
		}
		r.mu.Unlock()
		if len(idle) == 0 {
			return true
		}
		select {
		case <-r.changed:
		case <-limit:
			r.breaks("no progress within %v: %s", outage, strings.Join(idle, ", "))
			return false
		}
	}
}

func (r *run) exit() int {
	if r.verdict() {
		return 0
	}
	return 1
}

// verdict prints the number of operations and every violation.
func (r *run) verdict() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	var done []string
	for _, part := range parts() {
		done = append(done, fmt.Sprintf("%s %d", part.name, r.counts[part.name]))
	}
	for what, times := range r.broken {
		fmt.Printf("VIOLATED: %s (%d times)\n", what, times)
	}
	fmt.Printf("%s; %d violations\n", strings.Join(done, ", "), len(r.broken))
	return len(r.broken) == 0
}
