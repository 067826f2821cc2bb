package main

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	holders  = 3
	countKey = "mutex-count"
)

// mutex lets several sessions take one mutex in turn. The holder increments a number, so concurrent holders
// would lose increments.
func (r *run) mutex() {
	var all sync.WaitGroup
	var held, counted atomic.Int64
	for number := range holders {
		all.Go(func() {
			client := r.connect()
			defer client.Close()
			mutex := concurrency.NewMutex(r.session(client), r.shared("mutex", number))
			for r.rests() {
				if mutex.Lock(r.ctx) != nil {
					time.Sleep(pause)
					continue
				}
				if held.Add(1) != 1 {
					r.breaks("a mutex was held twice")
				}
				if r.countUp(client, mutex) {
					counted.Add(1)
				}
				held.Add(-1)
				r.insist("an unlock", mutex.Unlock)
				r.did("mutex")
			}
		})
	}
	all.Wait()
	client := r.connect()
	defer client.Close()
	if number, read := r.number(client, countKey); read && number != counted.Load() {
		r.breaks("increments under a mutex were lost")
	}
}

func (r *run) countUp(client *clientv3.Client, mutex *concurrency.Mutex) bool {
	number, read := r.number(client, countKey)
	next := clientv3.OpPut(countKey, strconv.FormatInt(number+1, 10))
	return read && r.insist("a write under a mutex", func(ctx context.Context) error {
		// Writes only while the mutex is held, because an abandoned attempt may still be in progress.
		answer, err := client.Txn(ctx).If(mutex.IsOwner()).Then(next).Commit()
		if err == nil && !answer.Succeeded {
			r.breaks("a mutex was lost while it was held")
		}
		return err
	})
}

// number reads a key, or returns 0 if it does not exist.
func (r *run) number(client *clientv3.Client, key string) (number int64, read bool) {
	read = r.insist("a read", func(ctx context.Context) error {
		answer, err := client.Get(ctx, key)
		if err == nil && len(answer.Kvs) > 0 {
			number, err = strconv.ParseInt(string(answer.Kvs[0].Value), 10, 64)
		}
		return err
	})
	return number, read
}
