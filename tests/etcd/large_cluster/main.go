//go:build go1.25

// The clients of a large Kubernetes cluster, on etcd's Go client. ../large_cluster.py builds this
// program, starts the store, kills its leader and gives the verdict.
//
//	large_cluster fill|measure|load|quiet SETTINGS
//
// SETTINGS is JSON, and so is the last line of the output.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// Every key is below `registry`, so a watch of that prefix sees every revision.
const (
	registry = "/registry/"
	events   = registry + "events/"
	kept     = registry + "masterleases/"
	nodes    = registry + "minions/"
	pods     = registry + "pods/"
	quietKey = registry + "quiet"
	secrets  = registry + "secrets/"

	eventBytes  = 512
	nodeBytes   = 1 << 10
	podBytes    = 4 << 10
	secretBytes = 28 << 10
)

var settings struct {
	Endpoints                          []string
	Pods, Secrets, Nodes, Leases, Page int
	// Requests a second.
	NodeRate, EventRate, QuietRate int
	// In seconds: the length of the load, the time of the second lists, and the limit of a wait.
	Duration, Relist, Limit float64
}

func main() {
	commands := map[string]func() any{"fill": fill, "measure": measure, "load": load, "quiet": quiet}
	if len(os.Args) != 3 || commands[os.Args[1]] == nil {
		log.Fatal("usage: large_cluster fill|measure|load|quiet SETTINGS")
	}
	must("read the settings", json.Unmarshal([]byte(os.Args[2]), &settings))
	must("print the result", json.NewEncoder(os.Stdout).Encode(commands[os.Args[1]]()))
}

// fill writes the objects in transactions of at most 1 MiB. It returns the seconds that it took.
func fill() any {
	client, began := connect(settings.Endpoints), time.Now()
	write := func(prefix string, count, bytes int) {
		batch := min(128, (1<<20)/bytes)
		parallel((count+batch-1)/batch, 4, func(i int) {
			var puts []clientv3.Op
			for n := i * batch; n < min(count, (i+1)*batch); n++ {
				puts = append(puts, clientv3.OpPut(key(prefix, n), value(bytes)))
			}
			must("fill "+prefix, eventually(func(ctx context.Context) error {
				_, err := client.Txn(ctx).Then(puts...).Commit()
				return err
			}))
		})
	}
	write(pods, settings.Pods, podBytes)
	write(secrets, settings.Secrets, secretBytes)
	write(nodes, settings.Nodes, nodeBytes)
	must("create the quiet client's key", eventually(func(ctx context.Context) error {
		_, err := client.Put(ctx, quietKey, "")
		return err
	}))
	return time.Since(began).Seconds()
}

// measure returns how many events a second the store takes from 64 writers. It leaves none behind.
func measure() any {
	const writers, duration = 64, 3 * time.Second
	ctx, cancel := context.WithTimeout(context.Background(), seconds(settings.Limit))
	defer cancel()
	client := connect(settings.Endpoints)
	lease, err := client.Grant(ctx, 600)
	must("grant a lease", err)
	var written atomic.Int64
	began := time.Now()
	parallel(writers, writers, func(writer int) {
		for n := writer; time.Since(began) < duration; n += writers {
			if createEvent(ctx, client, n, lease.ID) == nil {
				written.Add(1)
			}
		}
	})
	rate := float64(written.Load()) / time.Since(began).Seconds()
	_, err = client.Revoke(ctx, lease.ID)
	must("revoke the lease", err)
	return rate
}

// A request of the quiet client. Its latency counts from when it was due, in seconds since 1970.
type request struct {
	Due, Latency float64
	IsPut        bool
	Error        string
}

// quiet alternates puts and linearizable gets of one key. It returns every request.
func quiet() any {
	client := connect(settings.Endpoints)
	var mutex sync.Mutex
	var requests []request
	var acknowledged int64
	openLoop(time.Now(), settings.QuietRate, func(n int, due time.Time) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		op := clientv3.OpGet(quietKey)
		if n%2 == 0 {
			op = clientv3.OpPut(quietKey, value(32))
		}
		mutex.Lock()
		atLeast := acknowledged
		mutex.Unlock()
		answer, err := client.Do(ctx, op)
		done := request{Due: float64(due.UnixMicro()) / 1e6, Latency: time.Since(due).Seconds(), IsPut: op.IsPut()}
		mutex.Lock()
		defer mutex.Unlock()
		switch {
		case err != nil:
			done.Error = err.Error()
		case op.IsPut():
			acknowledged = max(acknowledged, answer.Put().Header.Revision)
		case len(answer.Get().Kvs) != 1 || answer.Get().Kvs[0].ModRevision < atLeast:
			log.Fatalf("a get misses the put of revision %d: %v", atLeast, answer.Get().Kvs)
		}
		requests = append(requests, done)
	})
	return requests
}

// createEvent writes event `n` with the transaction by which Kubernetes creates an object.
func createEvent(ctx context.Context, client *clientv3.Client, n int, lease clientv3.LeaseID) error {
	name := key(events, n)
	answer, err := client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(name), "=", 0)).
		Then(clientv3.OpPut(name, value(eventBytes), clientv3.WithLease(lease))).Commit()
	if err == nil && !answer.Succeeded {
		log.Fatalf("%s exists before it was created", name)
	}
	return err
}

// connect returns a client with one connection to each of the endpoints.
func connect(endpoints []string, options ...grpc.DialOption) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   endpoints,
		DialTimeout: seconds(settings.Limit),
		DialOptions: append(options, grpc.WithBlock()),
		Logger:      zap.NewNop(),
	})
	must("connect", err)
	return client
}

// openLoop makes `rate` calls a second for the length of the load. No call waits for another.
func openLoop(start time.Time, rate int, call func(n int, due time.Time)) {
	var calls sync.WaitGroup
	for n := range int(settings.Duration * float64(rate)) {
		due := dueAt(start, rate, n)
		time.Sleep(time.Until(due))
		calls.Go(func() { call(n, due) })
	}
	calls.Wait()
}

func dueAt(start time.Time, rate, n int) time.Time {
	return start.Add(seconds(float64(n) / float64(rate)))
}

// parallel calls `call` with each number below `count`, at most `workers` at a time.
func parallel(count, workers int, call func(int)) {
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() {
			for i := worker; i < count; i += workers {
				call(i)
			}
		})
	}
	running.Wait()
}

// eventually repeats `try` until it succeeds or the limit has passed. It returns the last error.
func eventually(try func(context.Context) error) error {
	deadline := time.Now().Add(seconds(settings.Limit))
	for {
		ctx, cancel := context.WithTimeout(context.Background(), seconds(settings.Limit))
		err := try(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func key(prefix string, n int) string {
	return fmt.Sprintf("%s%08d", prefix, n)
}

// value returns random bytes, which no store can compress.
func value(bytes int) string {
	buffer := make([]byte, bytes)
	rand.Read(buffer)
	return string(buffer)
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}

func must(what string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", what, err)
	}
}
