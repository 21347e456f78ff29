// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/zk/zk/internal/test/testproc"
)

var containerCommand = testproc.Role("container", container.exec)

// container is what a process gets of an image without a base, and of its pod.
type container struct {
	Root, Program, Namespace string
	Mounts                   map[string]string // the host's directory for each path
	Env                      []string
	User, Group              int
}

// exec becomes the container's program. The process has its own mount namespace.
func (c container) exec() error {
	in := func(path string) string { return filepath.Join(c.Root, path) }
	bind := func(from, to string) error { return syscall.Mount(from, in(to), "", syscall.MS_BIND, "") }
	// Only root may write to this file system, and it ends with the process.
	if err := syscall.Mount("image", c.Root, "tmpfs", 0, "mode=755"); err != nil {
		return err
	}
	err := errors.Join(
		os.Mkdir(in("etc"), 0o755), os.WriteFile(in("etc/resolv.conf"), resolvConf(c.Namespace), 0o644),
		os.Mkdir(in("proc"), 0o755), bind("/proc", "proc"),
		os.WriteFile(in("service"), nil, 0o755), bind(c.Program, "service"))
	for path, dir := range c.Mounts {
		err = errors.Join(err, os.MkdirAll(in(path), 0o755), bind(dir, path))
	}
	err = errors.Join(err, syscall.Chroot(c.Root), os.Chdir("/"), syscall.Setgroups([]int{c.Group}), syscall.Setuid(c.User))
	if err != nil {
		return err
	}
	return syscall.Exec("/service", []string{"/service"}, c.Env)
}

// describeContainer makes a pod's volumes below dir, and resolves its environment.
func describeContainer(p pod, dir string) (c container, err error) {
	security := p.Spec.SecurityContext
	c = container{Namespace: p.Namespace, User: security.RunAsUser, Group: security.FSGroup}
	c.Root, c.Mounts = filepath.Join(dir, p.UID), map[string]string{}
	if err := os.Mkdir(c.Root, 0o755); err != nil {
		return c, err
	}
	volumes := map[string]string{}
	for _, v := range p.Spec.Volumes {
		volumes[v.Name] = c.Root + "-" + v.Name // an emptyDir
		for _, claim := range plane.claims.in(p.Namespace) {
			if claim.Name == v.PersistentVolumeClaim.ClaimName {
				volumes[v.Name] = filepath.Join(dir, claim.UID)
			}
		}
		if err := makeVolume(volumes[v.Name], security.FSGroup); err != nil {
			return c, err
		}
	}
	for _, m := range p.Spec.Containers[0].VolumeMounts {
		c.Mounts[m.MountPath] = volumes[m.Name]
	}
	c.Env, err = environment(p)
	return c, err
}

// makeVolume gives a volume to root, and to the pod's fsGroup if it has one. Like
// the kubelet it also changes the files that an earlier pod has left.
func makeVolume(dir string, group int) error {
	if err := os.MkdirAll(dir, 0o755); err != nil || group == 0 {
		return err
	}
	return shell("chgrp -R %d %[2]q; chmod -R g+rwX %[2]q; find %[2]q -type d -exec chmod g+s {} +", group, dir)
}

func environment(p pod) (env []string, err error) {
	for _, e := range p.Spec.Containers[0].Env {
		switch from := e.ValueFrom; {
		case from.FieldRef != nil:
			e.Value, err = field(p, from.FieldRef.FieldPath)
		case from.SecretKeyRef != nil:
			e.Value, err = secret(p.Namespace, from.SecretKeyRef.Name, from.SecretKeyRef.Key)
		}
		if err != nil {
			return nil, err
		}
		env = append(env, e.Name+"="+e.Value)
	}
	return env, nil
}

func field(p pod, path string) (string, error) {
	if label, ok := strings.CutPrefix(path, "metadata.labels['"); ok {
		return p.Labels[strings.TrimSuffix(label, "']")], nil
	}
	value, ok := map[string]string{"metadata.name": p.Name, "spec.nodeName": p.Spec.NodeName}[path]
	if !ok {
		return "", fmt.Errorf("the stand-in for the kubelet does not know the field %s", path)
	}
	return value, nil
}

func secret(namespace, name, key string) (string, error) {
	var s struct{ Data map[string][]byte }
	if err := plane.get("/api/v1/namespaces/"+namespace+"/secrets/"+name, &s); err != nil {
		return "", err
	}
	if s.Data[key] == nil {
		return "", fmt.Errorf("the secret %s has no key %s", name, key)
	}
	return string(s.Data[key]), nil
}
