// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/zk/zk/internal/test/testproc"
)

// controlPlane is etcd, the API server, the controllers and the scheduler.
type controlPlane struct {
	api
	dir       string
	processes []*testproc.Process
	watches   sync.WaitGroup

	pods   mirror[pod]
	slices mirror[endpointSlice]
	claims mirror[claim]
}

const kubeconfig = `{"apiVersion": "v1", "kind": "Config", "current-context": "test",
	"clusters": [{"name": "test", "cluster": {"server": %q, "insecure-skip-tls-verify": true}}],
	"users": [{"name": "test", "user": {"token": %q}}],
	"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}`

func (c *controlPlane) start() error {
	var ports [3]int
	for i := range ports {
		port, err := testproc.FreePort("127.0.0.1")
		if err != nil {
			return err
		}
		ports[i] = port
	}
	c.api = api{fmt.Sprint("https://127.0.0.1:", ports[2]), rand.Text()}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	for name, text := range map[string][]byte{
		"key":        pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}),
		"tokens":     []byte(c.token + ",admin,admin,system:masters\n"),
		"kubeconfig": fmt.Appendf(nil, kubeconfig, c.url, c.token),
	} {
		if err := os.WriteFile(filepath.Join(c.dir, name), text, 0o600); err != nil {
			return err
		}
	}
	if err := c.launch(`etcd --data-dir=etcd --listen-peer-urls=http://127.0.0.1:%d
		--listen-client-urls=http://127.0.0.1:%d --advertise-client-urls=http://127.0.0.1:%[2]d`, ports[0], ports[1]); err != nil {
		return err
	}
	// With PodNodeSelector each namespace has nodes of its own, as if it were a cluster.
	if err := c.launch(`kube-apiserver --etcd-servers=http://127.0.0.1:%d --bind-address=127.0.0.1 --secure-port=%d
		--advertise-address=%s --endpoint-reconciler-type=none --service-cluster-ip-range=198.19.0.0/16
		--cert-dir=certs --token-auth-file=tokens --service-account-issuer=test
		--service-account-key-file=key --service-account-signing-key-file=key
		--enable-admission-plugins=PodNodeSelector --disable-admission-plugins=ServiceAccount
		--feature-gates=PodTopologyLabelsAdmission=true`, ports[1], ports[2], gateway); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := c.processes[1].Await(ctx, func() bool { return c.call("GET", "/readyz", nil) == nil }); err != nil {
		return errors.Join(err, c.exited())
	}
	// The nodes send no heartbeats, and a claim must not wait 15 s for its volume.
	const common = " --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false --kube-api-qps=200"
	return errors.Join(
		c.launch("kube-controller-manager --node-monitor-grace-period=24h --pvclaimbinder-sync-period=1s"+common),
		c.launch("kube-scheduler"+common),
		c.pods.follow(c, "/api/v1/pods"),
		c.claims.follow(c, "/api/v1/persistentvolumeclaims"),
		c.slices.follow(c, "/apis/discovery.k8s.io/v1/endpointslices"))
}

func (c *controlPlane) launch(format string, args ...any) error {
	words := strings.Fields(fmt.Sprintf(format, args...))
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = c.dir
	p, err := testproc.Launch(cmd)
	if err == nil {
		c.processes = append(c.processes, p)
	}
	return err
}

// exited describes the programs that have ended, which none should.
func (c *controlPlane) exited() (err error) {
	for _, p := range c.processes {
		if hasExited(p) {
			err = errors.Join(err, errors.New(p.String()))
		}
	}
	return err
}

func (c *controlPlane) stop() {
	for _, p := range c.processes {
		p.Kill()
	}
	c.watches.Wait()
	apiClient.CloseIdleConnections()
}

func hasExited(p *testproc.Process) bool {
	select {
	case <-p.Done():
		return true
	default:
		return false
	}
}
