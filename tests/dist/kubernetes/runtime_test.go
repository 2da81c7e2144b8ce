//go:build kubernetes

package kubernetes

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/coatcheck/coatcheck/tests/internal/harness"
	"github.com/coatcheck/coatcheck/tools/dev/check"
)

// A container is a read-only chroot in its pod's network namespace, without capabilities.

const (
	daemonImage = "test/coatcheck"
	phpImage    = "test/php-fpm"
)

// image stands in for what a Dockerfile builds.
type image struct {
	command, env []string
	stopSignal   syscall.Signal
	mounts       []mount
}

type mount struct {
	source, target string
	readOnly       bool
}

// unpackImage fills a container's root directory.
func (k *kubelet) unpackImage(name, root string) image {
	if name == daemonImage {
		writeFile(k.t, root+"/etc/passwd", "coatcheck:x:10001:10001::/:/\n", 0o644)
		return image{
			command: []string{"/usr/local/bin/coatcheck"}, stopSignal: syscall.SIGTERM,
			mounts: []mount{{harness.Binary, "/usr/local/bin/coatcheck", true}},
		}
	}
	local := root + ".local"
	for target, source := range map[string]string{
		"lib/coatcheck/coatcheck.so":      harness.Extension,
		"etc/coatcheck/php/coatcheck.ini": harness.Root + "/docker/php.ini",
		"etc/coatcheck/php-fpm.conf":      harness.Root + "/docker/php-fpm.conf",
	} {
		mustRun(k.t, exec.Command("install", "-D", source, filepath.Join(local, target)))
	}
	for _, dir := range []string{"lib", "lib64"} {
		harness.Must(k.t, os.Symlink("usr/"+dir, filepath.Join(root, dir)))
	}
	return image{
		command: []string{
			check.RequireFPM(k.t),
			"--nodaemonize", "--fpm-config", "/usr/local/etc/coatcheck/php-fpm.conf",
		},
		env: []string{"PHP_INI_SCAN_DIR=/usr/local/etc/coatcheck/php"}, stopSignal: syscall.SIGQUIT,
		mounts: []mount{{"/usr", "/usr", true}, {local, "/usr/local", true}, {harness.Scripts, harness.Scripts, true}},
	}
}

func (k *kubelet) createContainer(p *pod, spec containerSpec) *container {
	root := filepath.Join(p.dir, spec.Name)
	harness.Must(k.t, os.Mkdir(root, 0o755))
	c := &container{containerSpec: spec, t: k.t, pod: p, image: k.unpackImage(spec.Image, root)}
	c.env = slices.Concat([]string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, c.image.env, c.expandEnv())

	mounts := []mount{
		{root, "", true}, {"/proc", "/proc", false}, {"/dev", "/dev", false}, {k.hostsPath(), "/etc/hosts", true},
	}
	for _, m := range spec.VolumeMounts {
		mounts = append(mounts, mount{p.volumes[m.Name], m.MountPath, m.ReadOnly})
	}
	var script strings.Builder
	// The image's mounts come last, because the scripts' path may be inside the volume at /tmp.
	for _, m := range append(mounts, c.image.mounts...) {
		k.createMountPoint(m.source, root+m.target)
		mode := "rw"
		if m.readOnly {
			mode = "ro"
		}
		fmt.Fprintf(&script, "mount -o bind,X-mount.mkdir,%s '%s' '%s'\n", mode, m.source, root+m.target)
	}
	fmt.Fprintf(&script, `exec setpriv --no-new-privs chroot --userspec=%d:%d --groups=%d '%s' "$@"`,
		spec.SecurityContext.RunAsUser, spec.SecurityContext.RunAsGroup, p.Spec.SecurityContext.FSGroup, root)
	c.prefix = []string{"nsenter", p.netnsFlag(), "unshare", "--mount", "sh", "-ec", script.String(), "sh"}
	c.start()
	return c
}

func (k *kubelet) createMountPoint(source, path string) {
	info, err := os.Stat(source)
	harness.Must(k.t, err)
	if info.IsDir() {
		harness.Must(k.t, os.MkdirAll(path, 0o755))
	} else {
		writeFile(k.t, path, "", 0o644)
	}
}

// expandEnv resolves the downward API and $(NAME) references.
func (c *container) expandEnv() (env []string) {
	fields := map[string]string{"metadata.name": c.pod.Metadata.Name, "status.podIP": c.pod.ip}
	for name, value := range c.pod.Metadata.Labels {
		fields["metadata.labels['"+name+"']"] = value
	}
	var references []string
	for _, variable := range c.Env {
		value := strings.NewReplacer(references...).Replace(variable.Value)
		if path := variable.ValueFrom.FieldRef.FieldPath; path != "" {
			value = fields[path]
		}
		references = append(references, "$("+variable.Name+")", value)
		env = append(env, variable.Name+"="+value)
	}
	return env
}

// command returns a command that runs in the container, as with `kubectl exec`.
func (c *container) command(args ...string) *exec.Cmd {
	cmd := exec.Command(c.prefix[0], slices.Concat(c.prefix[1:], args)...)
	cmd.Env = c.env
	return cmd
}

func (c *container) spawn(logName string, args ...string) *harness.Process {
	log := filepath.Join(c.pod.dir, logName+".log")
	writeFile(c.t, log, "", 0o666) // php-fpm reopens /dev/stderr
	return harness.StartProcess(c.t, log, c.command(args...))
}

// connectPod creates the pod's network namespace and connects it to the bridge.
func (k *kubelet) connectPod(p *pod) {
	cmd := exec.Command("sleep", "infinity")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	p.netns = harness.StartProcess(k.t, filepath.Join(p.dir, "netns.log"), cmd)
	mustRunLine(k.t, "ip link add pod%d master pods up type veth peer name eth0 netns %d", k.created, p.netns.PID())
	mustRunLine(k.t, "nsenter %s ip address add %s/24 dev eth0", p.netnsFlag(), p.ip)
	mustRunLine(k.t, "nsenter %s ip link set eth0 up", p.netnsFlag())
	mustRunLine(k.t, "nsenter %s ip link set lo up", p.netnsFlag())
}

func (p *pod) netnsFlag() string { return "--net=/proc/" + strconv.Itoa(p.netns.PID()) + "/ns/net" }

type volumeSpec struct {
	Name                  string
	PersistentVolumeClaim *struct{ ClaimName string }
	Secret, ConfigMap     *struct {
		Name, SecretName string
		DefaultMode      fs.FileMode
	}
}

// prepareVolume returns a directory with the owners and modes that the real kubelet sets.
func (k *kubelet) prepareVolume(p *pod, v volumeSpec) string {
	dir := filepath.Join(p.dir, "volumes", v.Name)
	permissions := "ug+rw"
	switch {
	case v.PersistentVolumeClaim != nil:
		dir = k.claimPath(v.PersistentVolumeClaim.ClaimName)
		harness.Must(k.t, os.MkdirAll(dir, 0o755))
	case v.Secret != nil:
		var secret struct{ Data map[string][]byte }
		k.get(corePath+"/secrets/"+v.Secret.SecretName, &secret)
		projectFiles(k, dir, secret.Data, v.Secret.DefaultMode)
		permissions = "ug+r"
	case v.ConfigMap != nil:
		var configMap struct{ Data map[string]string }
		k.get(corePath+"/configmaps/"+v.ConfigMap.Name, &configMap)
		projectFiles(k, dir, configMap.Data, v.ConfigMap.DefaultMode)
		permissions = "ug+r"
	default: // emptyDir
		harness.Must(k.t, os.MkdirAll(dir, 0o755))
		harness.Must(k.t, os.Chmod(dir, 0o777))
	}
	// This is the recursive change of fsGroupChangePolicy Always, which some storage drivers apply
	// regardless of the pod's policy.
	mustRunLine(k.t, "chgrp -R %d %s", p.Spec.SecurityContext.FSGroup, dir)
	mustRunLine(k.t, "chmod -R %s %s", permissions, dir)
	mustRunLine(k.t, "find %s -type d -exec chmod ug+x,g+s {} +", dir)
	return dir
}

func (k *kubelet) claimPath(claim string) string { return filepath.Join(k.dir, "claims", claim) }

// projectFiles writes root-owned files behind the symbolic link ..data.
func projectFiles[T string | []byte](k *kubelet, dir string, files map[string]T, mode fs.FileMode) {
	const version = "..2000_01_01_00_00_00.1"
	for name, content := range files {
		writeFile(k.t, filepath.Join(dir, version, name), string(content), mode)
		harness.Must(k.t, os.Symlink("..data/"+name, filepath.Join(dir, name)))
	}
	harness.Must(k.t, os.Symlink(version, filepath.Join(dir, "..data")))
	harness.Must(k.t, os.Chmod(dir, 0o777|fs.ModeSticky))
}
