//go:build go1.25

// The course of the load, its writers and its leases.

package main

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	apiServers = 3
	// In seconds.
	eventTTL, keptTTL = 5, 10
	// A write is not repeated, so at most this much of the load is in flight.
	writeTimeout = 5 * time.Second
)

// A tally counts the outcomes of one kind of write or check.
type tally struct {
	mutex        sync.Mutex
	Good, Bad    int
	FirstProblem string
}

func (t *tally) add(err error) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if err == nil {
		t.Good++
	} else if t.Bad++; t.Bad == 1 {
		t.FirstProblem = err.Error()
	}
}

type report struct {
	NodeUpdates, Events                                                  tally
	KeyWatches, Lists, PrefixWatches, StalledWatches, KeptLeases, Expiry tally
	// How many of the stalled watches were told that their revision is compacted.
	StalledCompacted int
	ListSeconds      []float64
}

// A run is what the clients of one load share.
type run struct {
	// The mutex guards the fields of the report that are no tallies.
	mutex sync.Mutex
	report
	start time.Time
	// `writing` ends with the writes, and `settling` once the events have expired.
	writing, settling context.Context
	// The revision and the number of keys when `settling` ends.
	lastRevision, lastCount int64
}

// load prints "started" once all clients are connected, and returns a report.
func load() any {
	r, admin := &run{}, connect(settings.Endpoints)
	var endWriting, endSettling context.CancelFunc
	r.settling, endSettling = context.WithCancel(context.Background())
	tooLate := time.AfterFunc(seconds(settings.Limit), func() { log.Fatal("cannot create all watches and leases") })
	kubelets, revision := watchNodes(admin)
	leases := keepLeases()
	var writers, listers []*clientv3.Client
	for range apiServers {
		writers, listers = append(writers, connect(settings.Endpoints)), append(listers, connect(settings.Endpoints))
	}

	// The deadline ends the watches that never catch up.
	ctx, cancel := context.WithTimeout(context.Background(), seconds(settings.Duration+3*settings.Limit))
	defer cancel()
	r.writing, endWriting = context.WithCancel(ctx)
	var readers, writes sync.WaitGroup
	for i := range settings.Endpoints {
		stalled := r.stall(ctx, i, revision)
		readers.Go(func() { r.StalledWatches.add(r.wake(stalled)) })
	}
	tooLate.Stop()
	r.start = time.Now()
	fmt.Println("started")

	for _, client := range listers {
		readers.Go(func() { r.PrefixWatches.add(r.serveAPI(ctx, client)) })
	}
	writes.Go(func() { r.updateNodes(writers, kubelets) })
	writes.Go(func() { r.createEvents(writers) })
	writes.Wait()
	endWriting()

	r.Expiry.add(eventually(func(ctx context.Context) error { return eventsAreGone(ctx, admin, leases) }))
	must("count the keys", eventually(func(ctx context.Context) error {
		all, err := admin.Get(ctx, registry, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil {
			r.lastRevision, r.lastCount = all.Header.Revision, all.Count
		}
		return err
	}))
	endSettling()
	readers.Wait()
	r.checkKubelets(admin, kubelets)
	r.checkLeases(admin, leases)
	return &r.report
}

func (r *run) updateNodes(clients []*clientv3.Client, kubelets []*kubelet) {
	openLoop(r.start, settings.NodeRate, func(n int, _ time.Time) {
		ctx, cancel := context.WithTimeout(r.writing, writeTimeout)
		defer cancel()
		node := n % len(kubelets)
		_, err := clients[n%len(clients)].Put(ctx, key(nodes, node), value(nodeBytes))
		if r.NodeUpdates.add(err); err == nil {
			kubelets[node].acknowledged.Add(1)
		}
	})
}

// As in Kubernetes, up to 1,000 events share a lease. Here they are at most a second apart.
func eventsPerLease() int {
	return min(1000, settings.EventRate)
}

// earliestExpiry is the time before which the lease of event `n` must not end.
func (r *run) earliestExpiry(n int) time.Time {
	return dueAt(r.start, settings.EventRate, n-n%eventsPerLease()).Add(eventTTL * time.Second)
}

func (r *run) createEvents(clients []*clientv3.Client) {
	var grants sync.Map
	type grant = func() (*clientv3.LeaseGrantResponse, error)
	openLoop(r.start, settings.EventRate, func(n int, _ time.Time) {
		ctx, cancel := context.WithTimeout(r.writing, writeTimeout)
		defer cancel()
		client := clients[n%len(clients)]
		own := sync.OnceValues(func() (*clientv3.LeaseGrantResponse, error) { return client.Grant(ctx, eventTTL) })
		shared, _ := grants.LoadOrStore(n/eventsPerLease(), own)
		lease, err := shared.(grant)()
		if err == nil {
			err = createEvent(ctx, client, n, lease.ID)
		}
		r.Events.add(err)
	})
}

func eventsAreGone(ctx context.Context, client *clientv3.Client, keptLeases map[clientv3.LeaseID]string) error {
	left, err := client.Get(ctx, events, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	if left.Count > 0 {
		return fmt.Errorf("%d events outlive their TTL", left.Count)
	}
	all, err := client.Leases(ctx)
	if err != nil {
		return err
	}
	for _, lease := range all.Leases {
		if keptLeases[lease.ID] == "" {
			return fmt.Errorf("lease %x outlives its TTL", lease.ID)
		}
	}
	return nil
}

// keepLeases grants leases and renews them until the program ends. It returns the key of each.
func keepLeases() map[clientv3.LeaseID]string {
	ctx, client := context.Background(), connect(settings.Endpoints)
	var mutex sync.Mutex
	leases := map[clientv3.LeaseID]string{}
	parallel(settings.Leases, 16, func(n int) {
		lease, err := client.Grant(ctx, keptTTL)
		must("grant a lease", err)
		_, err = client.Put(ctx, key(kept, n), "", clientv3.WithLease(lease.ID))
		must("attach a key", err)
		// The client drops the answers that nobody reads.
		_, err = client.KeepAlive(ctx, lease.ID)
		must("keep a lease alive", err)
		mutex.Lock()
		defer mutex.Unlock()
		leases[lease.ID] = key(kept, n)
	})
	return leases
}

func (r *run) checkLeases(client *clientv3.Client, leases map[clientv3.LeaseID]string) {
	ctx, cancel := context.WithTimeout(context.Background(), seconds(settings.Limit))
	defer cancel()
	for id, name := range leases {
		lease, err := client.TimeToLive(ctx, id, clientv3.WithAttachedKeys())
		if err == nil && (len(lease.Keys) != 1 || string(lease.Keys[0]) != name) {
			err = fmt.Errorf("the lease of %s has the TTL %d and the keys %q", name, lease.TTL, lease.Keys)
		}
		r.KeptLeases.add(err)
	}
}
