package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	candidates = 3
	office     = "office"
)

// elections makes candidates lead in turn. They must be elected in the order of their campaigns, and each
// must see itself as leader.
func (r *run) elections() {
	var all sync.WaitGroup
	var leading, newest atomic.Int64
	for number := range candidates {
		all.Go(func() {
			client := r.connect()
			defer client.Close()
			election := concurrency.NewElection(r.session(client), r.shared(office, number))
			for term := 0; r.rests(); term++ {
				name := fmt.Sprintf("%d in term %d", number, term)
				if election.Campaign(r.ctx, name) != nil {
					time.Sleep(pause)
					continue
				}
				if leading.Add(1) != 1 {
					r.breaks("two leaders were elected at once")
				}
				if before := newest.Swap(election.Rev()); before > election.Rev() {
					r.breaks("an election was won out of order")
				}
				r.insist("a request for the leader", func(ctx context.Context) error {
					answer, err := election.Leader(ctx)
					if err == nil && string(answer.Kvs[0].Value) != name {
						r.breaks("the leader received the name of another leader")
					}
					return err
				})
				leading.Add(-1)
				r.insist("a resignation", election.Resign)
				r.did("elections")
			}
		})
	}
	all.Wait()
}

// observe follows the leaders of the election. After its stream was reopened, it must not see older leaders.
func (r *run) observe() {
	client := r.connect()
	defer client.Close()
	election := concurrency.NewElection(r.session(client), r.shared(office, 0))
	var created, modified int64
	for ; r.goesOn(); time.Sleep(pause) {
		for answer := range election.Observe(r.ctx) {
			leader := answer.Kvs[0]
			// A candidate may proclaim a new value while waiting, so the order of modifications is only
			// defined for one leader.
			if leader.CreateRevision < created || leader.CreateRevision == created && leader.ModRevision < modified {
				r.breaks("leaders were observed out of order")
			}
			created, modified = leader.CreateRevision, leader.ModRevision
			r.did("observed")
		}
	}
}
