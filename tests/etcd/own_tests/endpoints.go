// Replaces main_test.go of etcd's clientv3/concurrency, which starts a server inside the test.

package concurrency_test

import (
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/tests/v3/integration"
)

func exampleEndpoints() []string {
	t, _ := testutil.NewTestingTBProthesis("concurrency")
	return integration.NewClusterV3(t, &integration.ClusterConfig{Size: 1}).Client(0).Endpoints()
}
