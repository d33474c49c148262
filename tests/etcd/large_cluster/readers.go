//go:build go1.25

// The clients that watch and list: kubelets, API servers, and readers that stall.

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

var errCompacted = errors.New("the revision of the watch is compacted")

// connectOnce returns a client with a single connection. It goes to endpoint `first`, or to the
// next one that listens.
func connectOnce(first int, wrap func(net.Conn) net.Conn) *clientv3.Client {
	dial := func(ctx context.Context, _ string) (conn net.Conn, err error) {
		for i := range settings.Endpoints {
			endpoint := settings.Endpoints[(first+i)%len(settings.Endpoints)]
			if conn, err = new(net.Dialer).DialContext(ctx, "tcp", endpoint); err == nil {
				return wrap(conn), nil
			}
		}
		return nil, err
	}
	// Small buffers let one process hold thousands of clients.
	return connect(settings.Endpoints[:1],
		grpc.WithContextDialer(dial), grpc.WithReadBufferSize(4096), grpc.WithWriteBufferSize(4096))
}

// watchError says why a watch has ended. It is nil while the watch goes on.
func watchError(response clientv3.WatchResponse, isOpen bool) error {
	switch {
	case !isOpen:
		return errors.New("the watch has ended")
	case response.CompactRevision != 0:
		return errCompacted
	}
	return response.Err()
}

// A kubelet watches the key of its node, on a connection of its own.
type kubelet struct {
	// Versions of the key: the last one that the watch has shown, and the least that was written.
	seen, acknowledged atomic.Int64
	failure            atomic.Pointer[error]
}

// watchNodes returns the kubelets once all of them watch, and the revision that they start from.
func watchNodes(admin *clientv3.Client) ([]*kubelet, int64) {
	ctx := context.Background()
	all, err := admin.Get(ctx, nodes, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	must("list the nodes", err)
	kubelets := make([]*kubelet, settings.Nodes)
	parallel(len(kubelets), 64, func(n int) {
		k, client := &kubelet{}, connectOnce(n, func(conn net.Conn) net.Conn { return conn })
		k.seen.Store(all.Kvs[n].Version)
		k.acknowledged.Store(all.Kvs[n].Version)
		responses := client.Watch(ctx, key(nodes, n), clientv3.WithRev(all.Header.Revision+1))
		go func() {
			err := k.follow(responses)
			k.failure.Store(&err)
		}()
		kubelets[n] = k
	})
	return kubelets, all.Header.Revision
}

func (k *kubelet) follow(responses clientv3.WatchChan) error {
	for {
		response, isOpen := <-responses
		if err := watchError(response, isOpen); err != nil {
			return err
		}
		for _, event := range response.Events {
			if seen := k.seen.Load(); event.Kv.Version != seen+1 {
				return fmt.Errorf("version %d of %s follows version %d", event.Kv.Version, event.Kv.Key, seen)
			}
			k.seen.Add(1)
		}
	}
}

// checkKubelets waits until each watch has failed or is at the last version of its key.
func (r *run) checkKubelets(client *clientv3.Client, kubelets []*kubelet) {
	var outcomes []error
	err := eventually(func(ctx context.Context) error {
		all, err := client.Get(ctx, nodes, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			return err
		}
		if len(all.Kvs) != len(kubelets) {
			return fmt.Errorf("%d are left", len(all.Kvs))
		}
		outcomes = make([]error, len(kubelets))
		var lagging error
		for n, k := range kubelets {
			name, last := all.Kvs[n].Key, all.Kvs[n].Version
			if failure := k.failure.Load(); failure != nil {
				outcomes[n] = *failure
			} else if written := k.acknowledged.Load(); last < written {
				outcomes[n] = fmt.Errorf("%s has version %d, but %d was acknowledged", name, last, written)
			} else if seen := k.seen.Load(); seen != last {
				lagging = fmt.Errorf("the watch of %s ends at version %d of %d", name, seen, last)
				outcomes[n] = lagging
			}
		}
		return lagging
	})
	if outcomes == nil {
		must("list the nodes", err)
	}
	for _, outcome := range outcomes {
		r.KeyWatches.add(outcome)
	}
}

// A feed is a watch of all keys. It must show every revision once, whole and in order.
type feed struct {
	responses clientv3.WatchChan
	revision  int64
	apply     func(*clientv3.Event) error
}

func watchAll(ctx context.Context, client *clientv3.Client, after int64, apply func(*clientv3.Event) error) *feed {
	return &feed{client.Watch(ctx, registry, clientv3.WithPrefix(), clientv3.WithRev(after+1)), after, apply}
}

// follow applies events until `stop` is closed, or through revision `last`. After `last` the feed
// is of no further use.
func (f *feed) follow(stop <-chan struct{}, last int64) error {
	for f.revision < last {
		select {
		case <-stop:
			return nil
		case response, isOpen := <-f.responses:
			if err := watchError(response, isOpen); err != nil {
				return fmt.Errorf("after revision %d: %w", f.revision, err)
			}
			for i, event := range response.Events {
				revision := event.Kv.ModRevision
				if revision != f.revision+1 && (i == 0 || revision != f.revision) {
					return fmt.Errorf("revision %d follows revision %d", revision, f.revision)
				}
				if revision > last {
					return nil
				}
				f.revision = revision
				if err := f.apply(event); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// followToEnd applies all events of the run.
func (r *run) followToEnd(f *feed) error {
	if err := f.follow(r.settling.Done(), math.MaxInt64); err != nil {
		return err
	}
	return f.follow(nil, r.lastRevision)
}

// A cache has the version of every key, as an API server knows it.
type cache map[string]int64

// serveAPI lists all keys and watches from there. Later it does so again, and the first watch must
// lead exactly to the second list.
func (r *run) serveAPI(ctx context.Context, client *clientv3.Client) error {
	time.Sleep(time.Second)
	known, revision, err := r.list(client)
	if err != nil {
		return err
	}
	firstCtx, endFirst := context.WithCancel(ctx)
	defer endFirst()
	apply := func(event *clientv3.Event) error { return r.apply(known, event) }
	watch := watchAll(firstCtx, client, revision, apply)
	waiting, cancel := context.WithDeadline(ctx, r.start.Add(seconds(settings.Relist)))
	defer cancel()
	if err := watch.follow(waiting.Done(), math.MaxInt64); err != nil {
		return err
	}
	// A store whose first list outlasts the writes is spared the second.
	if r.writing.Err() == nil {
		listed, revision, err := r.list(client)
		if err != nil {
			return err
		}
		if err := watch.follow(nil, revision); err != nil {
			return err
		}
		if !maps.Equal(known, listed) {
			return fmt.Errorf("the watch and the list disagree at revision %d", revision)
		}
		endFirst()
		watch = watchAll(ctx, client, revision, apply)
	}
	if err := r.followToEnd(watch); err != nil {
		return err
	}
	if int64(len(known)) != r.lastCount {
		return fmt.Errorf("the watch ends with %d keys, and the store with %d", len(known), r.lastCount)
	}
	return nil
}

func (r *run) apply(known cache, event *clientv3.Event) error {
	name := string(event.Kv.Key)
	if event.Type == clientv3.EventTypePut {
		if event.Kv.Version != known[name]+1 {
			return fmt.Errorf("version %d of %s follows version %d", event.Kv.Version, name, known[name])
		}
		known[name]++
		return nil
	}
	if known[name] == 0 {
		return fmt.Errorf("%s is deleted, but did not exist", name)
	}
	if n, err := strconv.Atoi(strings.TrimPrefix(name, events)); err == nil {
		if early := time.Until(r.earliestExpiry(n)); early > 0 {
			return fmt.Errorf("%s expires %v early", name, early)
		}
	}
	delete(known, name)
	return nil
}

// list reads each kind of object in pages, all at one revision.
func (r *run) list(client *clientv3.Client) (known cache, revision int64, err error) {
	began := time.Now()
	defer func() {
		r.Lists.add(err)
		r.mutex.Lock()
		defer r.mutex.Unlock()
		r.ListSeconds = append(r.ListSeconds, time.Since(began).Seconds())
	}()
	const unknown = -1
	known = cache{}
	for _, kind := range []struct {
		prefix       string
		count, bytes int
	}{
		{quietKey, 1, unknown},
		{kept, unknown, 0},
		{events, unknown, eventBytes},
		{nodes, settings.Nodes, nodeBytes},
		{pods, settings.Pods, podBytes},
		{secrets, settings.Secrets, secretBytes},
	} {
		from, end, left := kind.prefix, clientv3.GetPrefixRangeEnd(kind.prefix), kind.count
		for isFirst := true; isFirst || left > 0; isFirst = false {
			ctx, cancel := context.WithTimeout(context.Background(), seconds(settings.Limit))
			page, err := client.Get(ctx, from,
				clientv3.WithRange(end), clientv3.WithLimit(int64(settings.Page)), clientv3.WithRev(revision))
			cancel()
			if err != nil {
				return nil, 0, fmt.Errorf("the page from %s: %w", from, err)
			}
			if revision == 0 {
				revision = page.Header.Revision
			}
			if left == unknown {
				left = int(page.Count)
			}
			if int(page.Count) != left || len(page.Kvs) != min(left, settings.Page) || page.More != (left > settings.Page) {
				return nil, 0, fmt.Errorf("the page from %s has %d keys of %d (more: %t), but %d are left",
					from, len(page.Kvs), page.Count, page.More, left)
			}
			for _, kv := range page.Kvs {
				name := string(kv.Key)
				if name < from || kv.ModRevision > revision || (kind.bytes != unknown && len(kv.Value) != kind.bytes) {
					return nil, 0, fmt.Errorf("after %q the list at revision %d has %s of revision %d with %d bytes",
						from, revision, name, kv.ModRevision, len(kv.Value))
				}
				known[name], from = kv.Version, name+"\x00"
			}
			left -= len(page.Kvs)
		}
	}
	return known, revision, nil
}

// A stallingConn reads nothing from when `isStalled` is set until `wake` is closed.
type stallingConn struct {
	net.Conn
	isStalled *atomic.Bool
	wake      <-chan struct{}
}

func (c stallingConn) Read(buffer []byte) (int, error) {
	if c.isStalled.Load() {
		<-c.wake
	}
	return c.Conn.Read(buffer)
}

// stall watches all keys at one endpoint and asks for a page of pods. It reads nothing from its
// socket until the writes end.
func (r *run) stall(ctx context.Context, endpoint int, revision int64) *feed {
	var isStalled atomic.Bool
	client := connectOnce(endpoint, func(conn net.Conn) net.Conn { return stallingConn{conn, &isStalled, r.writing.Done()} })
	watch := watchAll(ctx, client, revision, func(*clientv3.Event) error { return nil })
	isStalled.Store(true)
	go client.Get(r.writing, pods, clientv3.WithPrefix(), clientv3.WithLimit(int64(settings.Page)))
	return watch
}

// wake checks a stalled watch. It must go on without a gap, or say that it is compacted.
func (r *run) wake(watch *feed) error {
	err := r.followToEnd(watch)
	if !errors.Is(err, errCompacted) {
		return err
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.StalledCompacted++
	return nil
}
