package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// Number of watched keys, written in turn.
	watchedKeys = 50
	// Number of writes between two progress requests.
	progressEvery = 20
	// TTL of leases that are not renewed, in seconds.
	shortTTL = 2
)

// journal compares written and watched revisions.
type journal struct {
	mu sync.Mutex
	// The newest revision of an acknowledged write, and of a received event.
	written, told int64
	events        int64
	changed       chan struct{}
}

// watch follows keys that it writes itself. Every event must arrive once, in order, and before later
// progress.
func (r *run) watch() {
	client := r.connect()
	defer client.Close()
	ctx, cancel := context.WithCancel(context.Background())
	j := &journal{changed: make(chan struct{}, 1)}
	var watching sync.WaitGroup
	watching.Go(func() { r.follow(j, client.Watch(ctx, "watched/", clientv3.WithPrefix(), clientv3.WithRev(1))) })
	for number := 0; r.rests(); number++ {
		r.insist("a write", func(ctx context.Context) error {
			answer, err := client.Put(ctx, fmt.Sprintf("watched/%d", number%watchedKeys), fmt.Sprint(number))
			if err == nil {
				j.mu.Lock()
				j.written = answer.Header.Revision
				j.mu.Unlock()
			}
			return err
		})
		if number%progressEvery == 0 {
			// The server may skip the response under load.
			_ = client.RequestProgress(ctx)
		}
	}
	r.compare(j, client)
	cancel()
	watching.Wait()
}

func (r *run) follow(j *journal, answers clientv3.WatchChan) {
	for answer := range answers {
		if answer.Err() != nil && r.goesOn() {
			r.breaks("a watch was cancelled: %v", answer.Err())
		}
		j.mu.Lock()
		if answer.IsProgressNotify() {
			if j.written <= answer.Header.Revision && j.written > j.told {
				r.breaks("a progress response arrived before earlier events")
			}
			r.did("progress")
		}
		for _, event := range answer.Events {
			if event.Kv.ModRevision <= j.told {
				r.breaks("an event was repeated or out of order")
			}
			j.told = event.Kv.ModRevision
			if !r.careless || j.told%progressEvery > 0 {
				j.events++
			}
			r.did("watched")
		}
		j.mu.Unlock()
		select {
		case j.changed <- struct{}{}:
		default:
		}
	}
}

// compare counts all writes and waits until the watch has received them.
func (r *run) compare(j *journal, client *clientv3.Client) {
	var changes, newest int64
	counted := r.insist("a count of all changes", func(ctx context.Context) error {
		answer, err := client.Get(ctx, "watched/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err == nil {
			changes, newest = 0, 0
			for _, kv := range answer.Kvs {
				changes += kv.Version
				newest = max(newest, kv.ModRevision)
			}
		}
		return err
	})
	for limit := time.After(outage); counted; {
		j.mu.Lock()
		told, events := j.told, j.events
		j.mu.Unlock()
		if told >= newest {
			if events != changes {
				r.breaks("a watch missed or repeated an event")
			}
			return
		}
		select {
		case <-j.changed:
		case <-limit:
			r.breaks("a watch did not receive all events within %v", outage)
			return
		}
	}
}

// keep holds a lease only by renewing it.
func (r *run) keep() {
	client := r.connect()
	defer client.Close()
	var lease clientv3.LeaseID
	r.insist("a lease with a key", func(ctx context.Context) error {
		granted, err := client.Grant(ctx, sessionTTL)
		if err != nil {
			return err
		}
		lease = granted.ID
		_, err = client.Put(ctx, "kept", "", clientv3.WithLease(lease))
		return err
	})
	answers, err := client.KeepAlive(r.ctx, lease)
	if err != nil {
		r.breaks("renewing a lease failed: %v", err)
		return
	}
	for range answers {
		r.did("kept")
	}
	if r.goesOn() {
		r.breaks("a renewed lease has expired")
	}
	r.insist("a read of the key of a renewed lease", func(ctx context.Context) error {
		answer, err := client.Get(ctx, "kept")
		if err == nil && len(answer.Kvs) == 0 {
			r.breaks("the key of a renewed lease was deleted")
		}
		return err
	})
}

// expire abandons leases. Their keys must be deleted with them, but not before the TTL has passed.
func (r *run) expire() {
	client := r.connect()
	defer client.Close()
	for r.goesOn() {
		var since time.Time
		var key string
		var revision int64
		r.insist("a short lease", func(ctx context.Context) error {
			since = time.Now()
			granted, err := client.Grant(ctx, shortTTL)
			if err != nil {
				return err
			}
			key = fmt.Sprintf("short/%x", granted.ID)
			put, err := client.Put(ctx, key, "", clientv3.WithLease(granted.ID))
			if err == nil {
				revision = put.Header.Revision
			}
			return err
		})
		if r.gone(client, key, revision) {
			least := shortTTL * time.Second
			if r.careless {
				least *= 10
			}
			if time.Since(since) < least {
				r.breaks("a lease expired too early")
			}
			r.did("expired")
		}
	}
}

// gone waits until a key is deleted. It returns false if the run ends before that.
func (r *run) gone(client *clientv3.Client, key string, revision int64) bool {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	for answer := range client.Watch(ctx, key, clientv3.WithRev(revision+1), clientv3.WithFilterPut()) {
		if answer.Err() != nil && r.goesOn() {
			r.breaks("a watch for the deletion of a key was cancelled: %v", answer.Err())
		}
		if len(answer.Events) > 0 {
			return true
		}
	}
	return false
}
