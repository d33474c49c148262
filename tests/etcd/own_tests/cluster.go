// Replaces cluster.go and testing.go of etcd's tests/integration. The names are theirs, but each
// member is a process that gets etcd's flags. It has no TLS, no partitions and no way into a
// server: a test that uses one of them doesn't compile, and is left out.

package integration

import (
	"context"
	"fmt"
	"math/rand"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/types"
	etcd "go.etcd.io/etcd/client/v3"
	epb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	RequestWaitTimeout = 5 * time.Second
	requestTimeout     = 20 * time.Second
	tickDuration       = 50 * time.Millisecond
)

var (
	program         = MustAbsPath("../../bin/etcd")
	electionTicks   = 10
	defaultTokenJWT = fmt.Sprintf("jwt,pub-key=%s,priv-key=%s,sign-method=RS256,ttl=2s",
		MustAbsPath("../fixtures/server.crt"), MustAbsPath("../fixtures/server.key.insecure"))
	portsTaken atomic.Int32
)

type TB = testutil.TB

type ClusterConfig struct {
	Size, ClientMaxCallSendMsgSize, ClientMaxCallRecvMsgSize int
	QuotaBackendBytes                                        int64
	AuthToken                                                string
	MaxTxnOps, MaxRequestBytes                               uint
	UseBridge, SkipCreatingClient                            bool
	WatchProgressNotifyInterval, GRPCKeepAliveMinTime        time.Duration
}

type grpcAPI struct {
	Cluster     pb.ClusterClient
	KV          pb.KVClient
	Lease       pb.LeaseClient
	Watch       pb.WatchClient
	Maintenance pb.MaintenanceClient
	Auth        pb.AuthClient
	Lock        lockpb.LockClient
	Election    epb.ElectionClient
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// The test has a network of its own, so all ports below those of outgoing connections are free.
func newAddress() string { return fmt.Sprint("127.0.0.1:", 21000+portsTaken.Add(1)) }

func soon(limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	context.AfterFunc(ctx, cancel)
	return ctx
}

func BeforeTest(t TB)                { must(0, os.Chdir(t.TempDir())) }
func MustAbsPath(path string) string { return must(filepath.Abs(path)) }

// ---- Members

type identity struct{ id types.ID }

func (i identity) ID() types.ID { return i.id }

type settings struct{}

func (settings) ReqTimeout() time.Duration { return 6 * time.Second }

type member struct {
	// The member listens at `address`. Tests dial `grpcURL`, which may be that of the bridge.
	address, grpcURL string
	flags            []string
	// Nil while the member is stopped.
	child  *exec.Cmd
	bridge *bridge
	// A client that no test closes or cuts off.
	own           *etcd.Client
	s             identity
	ServerConfig  settings
	ElectionTicks int
}

func (m *member) ID() types.ID            { return m.s.id }
func (m *member) GRPCURL() string         { return m.grpcURL }
func (m *member) Bridge() *bridge         { return m.bridge }
func (m *member) Dial() (net.Conn, error) { return net.Dial("tcp", m.address) }
func (m *member) Terminate(t TB)          { m.Stop(t) }
func (m *member) WaitStarted(t TB)        { m.WaitOK(t) }

// Stop waits for the process, so there is nothing left to wait for.
func (m *member) StopNotify() <-chan struct{} {
	done := make(chan struct{})
	close(done)
	return done
}

func (m *member) start() {
	m.child = exec.Command(program, m.flags...)
	m.child.Stdout, m.child.Stderr = os.Stderr, os.Stderr
	must(0, m.child.Start())
}

func (m *member) waitListening() error {
	for range 1000 {
		if connection, err := m.Dial(); err == nil {
			return connection.Close()
		}
		time.Sleep(20 * time.Millisecond)
	}
	return fmt.Errorf("the member at %s does not listen", m.address)
}

func (m *member) openBridge() {
	m.bridge = must(newBridge(m, must(net.Listen("tcp", strings.TrimPrefix(m.grpcURL, "http://")))))
}

func (m *member) Stop(TB) {
	if m.child == nil {
		return
	}
	m.child.Process.Kill()
	m.child.Wait()
	m.child = nil
	if m.bridge != nil {
		m.bridge.Close()
	}
}

func (m *member) Restart(TB) error {
	m.start()
	if err := m.waitListening(); err != nil {
		return err
	}
	if m.bridge != nil {
		m.openBridge()
	}
	m.own.ActiveConnection().ResetConnectBackoff()
	return nil
}

func (m *member) WaitOK(t TB) { WaitClientV3(t, m.own) }

// ---- Clusters

type ClusterV3 struct {
	Members []*member
	clients []*etcd.Client
	cfg     *ClusterConfig
}

func NewClusterV3(t TB, cfg *ClusterConfig) *ClusterV3 {
	c := &ClusterV3{cfg: cfg}
	c.launch(t)
	for _, m := range c.Members {
		must(0, m.waitListening())
		m.own = must(NewClient(t, etcd.Config{Endpoints: []string{m.address}}))
		m.WaitOK(t)
		m.s.id = types.ID(must(m.own.Status(soon(10*time.Second), m.address)).Header.MemberId)
		m.grpcURL = "http://" + m.address
		if cfg.UseBridge {
			m.grpcURL = "http://" + newAddress()
			m.openBridge()
		}
		if !cfg.SkipCreatingClient {
			c.clients = append(c.clients, c.connect(m))
		}
	}
	return c
}

func (c *ClusterV3) sharedFlags() []string {
	flags := []string{
		fmt.Sprint("--heartbeat-interval=", tickDuration.Milliseconds()),
		fmt.Sprint("--election-timeout=", electionTicks*int(tickDuration.Milliseconds())),
		"--strict-reconfig-check=false",
	}
	if c.cfg.MaxTxnOps > 0 {
		flags = append(flags, fmt.Sprint("--max-txn-ops=", c.cfg.MaxTxnOps))
	}
	if c.cfg.MaxRequestBytes > 0 {
		flags = append(flags, fmt.Sprint("--max-request-bytes=", c.cfg.MaxRequestBytes))
	}
	if c.cfg.QuotaBackendBytes > 0 {
		flags = append(flags, fmt.Sprint("--quota-backend-bytes=", c.cfg.QuotaBackendBytes))
	}
	if c.cfg.AuthToken != "" {
		flags = append(flags, "--auth-token="+c.cfg.AuthToken)
	}
	// Some tests shorten the interval, from ten minutes, in a variable of the server's package.
	progress := c.cfg.WatchProgressNotifyInterval
	if variable := v3rpc.GetProgressReportInterval(); variable < time.Minute {
		progress = variable
	}
	if progress > 0 {
		flags = append(flags, fmt.Sprint("--experimental-watch-progress-notify-interval=", progress))
	}
	return flags
}

func (c *ClusterV3) launch(t TB) {
	folder := t.TempDir()
	var peers []string
	for i := range c.cfg.Size {
		name, address, peer := fmt.Sprint("n", i), newAddress(), "http://"+newAddress()
		peers = append(peers, name+"="+peer)
		flags := append(c.sharedFlags(), "--name="+name, "--data-dir="+filepath.Join(folder, name),
			"--listen-client-urls=http://"+address, "--advertise-client-urls=http://"+address,
			"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer)
		c.Members = append(c.Members, &member{address: address, flags: flags, ElectionTicks: electionTicks})
	}
	for _, m := range c.Members {
		m.flags = append(m.flags, "--initial-cluster="+strings.Join(peers, ","))
		m.start()
	}
}

func (c *ClusterV3) Terminate(t TB) {
	for _, client := range c.clients {
		if client != nil {
			client.Close()
		}
	}
	for _, m := range c.Members {
		m.own.Close()
		m.Stop(t)
	}
}

func (c *ClusterV3) WaitLeader(t TB) int { return c.waitLeader(t, c.Members) }

// Waits until all running members name the same one of them, and returns its index.
func (c *ClusterV3) waitLeader(t TB, members []*member) int {
	for range 400 {
		leaders := map[uint64]bool{}
		for _, m := range members {
			if m.child == nil {
				continue
			}
			if status, err := m.own.Status(soon(time.Second), m.address); err == nil {
				leaders[status.Leader] = true
			} else {
				leaders[0] = true
			}
		}
		for i, m := range members {
			if len(leaders) == 1 && leaders[uint64(m.s.id)] && m.child != nil {
				return i
			}
		}
		time.Sleep(tickDuration)
	}
	t.Fatal("no leader")
	return -1
}

// ---- Clients

func NewClient(_ TB, cfg etcd.Config) (*etcd.Client, error) { return newClientV3(cfg, zap.NewNop()) }

func clientConfig(members ...*member) etcd.Config {
	// As in etcd's helper: the client derives its wait for a first keep-alive from this limit.
	cfg := etcd.Config{DialTimeout: 5 * time.Second, DialOptions: []grpc.DialOption{grpc.WithBlock()}}
	for _, m := range members {
		cfg.Endpoints = append(cfg.Endpoints, m.grpcURL)
	}
	return cfg
}

func NewClientV3(m *member) (*etcd.Client, error) { return NewClient(nil, clientConfig(m)) }

func (c *ClusterV3) connect(members ...*member) *etcd.Client {
	cfg := clientConfig(members...)
	cfg.MaxCallSendMsgSize = c.cfg.ClientMaxCallSendMsgSize
	cfg.MaxCallRecvMsgSize = c.cfg.ClientMaxCallRecvMsgSize
	return must(NewClient(nil, cfg))
}

func (c *ClusterV3) Client(i int) *etcd.Client            { return c.clients[i] }
func (c *ClusterV3) RandClient() *etcd.Client             { return c.clients[rand.Intn(len(c.clients))] }
func (c *ClusterV3) TakeClient(i int)                     { c.clients[i] = nil }
func (c *ClusterV3) ClusterClient() (*etcd.Client, error) { return c.connect(c.Members...), nil }

func (c *ClusterV3) factory(all *[]*etcd.Client, among []*member) func() *etcd.Client {
	var lock sync.Mutex
	return func() *etcd.Client {
		client := c.connect(among[rand.Intn(len(among))])
		lock.Lock()
		defer lock.Unlock()
		*all = append(*all, client)
		return client
	}
}

func MakeSingleNodeClients(_ TB, c *ClusterV3, all *[]*etcd.Client) func() *etcd.Client {
	return c.factory(all, c.Members[:1])
}

func MakeMultiNodeClients(_ TB, c *ClusterV3, all *[]*etcd.Client) func() *etcd.Client {
	return c.factory(all, c.Members)
}

func CloseClients(_ TB, clients []*etcd.Client) {
	for _, client := range clients {
		client.Close()
	}
}

func WaitClientV3(t TB, kv etcd.KV) {
	var err error
	for range 30 {
		// With authentication on, a refusal is an answer too.
		if _, err = kv.Get(soon(time.Second), "/"); err == nil || err == rpctypes.ErrUserEmpty {
			return
		}
		time.Sleep(tickDuration)
	}
	t.Fatalf("the client gets no answer: %v", err)
}
