package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	accounts = 10
	deposit  = 100
	tellers  = 8
)

func account(number int) string { return fmt.Sprintf("account/%d", number) }

// open creates the accounts with their initial balance.
func (r *run) open() {
	client := r.connect()
	defer client.Close()
	var puts []clientv3.Op
	for number := range accounts {
		puts = append(puts, clientv3.OpPut(account(number), strconv.Itoa(deposit)))
	}
	r.insist("the deposits", func(ctx context.Context) error {
		_, err := client.Txn(ctx).Then(puts...).Commit()
		return err
	})
}

// transfers moves money between accounts in STM transactions. The total must stay the same, also after
// abandoned transactions.
func (r *run) transfers() {
	var all sync.WaitGroup
	for range tellers {
		all.Go(func() {
			client := r.connect()
			defer client.Close()
			for r.rests() {
				from, to, amount := rand.IntN(accounts), rand.IntN(accounts-1), rand.IntN(deposit)
				if to >= from {
					to++
				}
				if r.transfer(client, account(from), account(to), amount) == nil {
					r.did("transfers")
				}
			}
		})
	}
	all.Wait()
}

func (r *run) transfer(client *clientv3.Client, from, to string, amount int) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if r.careless {
		before, _ := r.number(client, from)
		if _, err := client.Put(ctx, from, strconv.FormatInt(before-int64(amount), 10)); err != nil {
			return err
		}
		before, _ = r.number(client, to)
		_, err := client.Put(ctx, to, strconv.FormatInt(before+int64(amount), 10))
		return err
	}
	move := func(memory concurrency.STM) error {
		for key, change := range map[string]int{from: -amount, to: amount} {
			before, err := strconv.Atoi(memory.Get(key))
			if err != nil {
				return err
			}
			memory.Put(key, strconv.Itoa(before+change))
		}
		return nil
	}
	_, err := concurrency.NewSTM(client, move, concurrency.WithAbortContext(ctx))
	return err
}

// audits checks the total of all accounts repeatedly, and once more at the end.
func (r *run) audits() {
	client := r.connect()
	defer client.Close()
	for more := true; more; {
		more = r.rests()
		r.insist("an audit", func(ctx context.Context) error {
			answer, err := client.Get(ctx, "account/", clientv3.WithPrefix())
			if err != nil {
				return err
			}
			sum := 0
			for _, kv := range answer.Kvs {
				balance, _ := strconv.Atoi(string(kv.Value))
				sum += balance
			}
			if sum != accounts*deposit {
				r.breaks("transfers changed the sum of all accounts")
			}
			return nil
		})
		r.did("audits")
	}
}
