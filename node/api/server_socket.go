package api

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/glob"
	"weir/internal/base/platform"
)

const (
	// maxSocketPathBytes is the longest path of a Unix socket. The path must fit into sun_path with a terminating NUL;
	// see unix(7).
	maxSocketPathBytes = len(syscall.RawSockaddrUnix{}.Path) - 1
	// socketHashBytes is the size of the hash in a shortened socket name. It has to tell apart only the sockets of one user.
	socketHashBytes = 5
	// staleSocketTimeout serves to tell whether a process listens on a socket, and is used in two ways. It is the timeout for
	// connecting, which the kernel completes immediately for a local socket. It is also the age from which a socket that
	// refuses connections may be deleted, since a process calls listen right after it creates a socket.
	staleSocketTimeout = time.Second
)

// Dir returns the directory in which nodes create the Unix sockets for their API, and in which the CLI discovers the
// local nodes. It is $XDG_RUNTIME_DIR/weir, or else a per-user directory under the temporary directory. It may not
// exist yet; Listen creates it. An unusable XDG_RUNTIME_DIR counts as unset, because batch systems pass on that of another
// machine.
func Dir() string {
	if d := os.Getenv("XDG_RUNTIME_DIR"); d != "" && isWritableOrCreatable(filepath.Join(d, "weir")) {
		return filepath.Join(d, "weir")
	}
	return filepath.Join(os.TempDir(), fmt.Sprintf("weir-%d", os.Getuid()))
}

// isWritableOrCreatable reports whether this user may write to dir or, if it is missing, to its nearest existing parent.
func isWritableOrCreatable(dir string) bool {
	err := unix.Access(dir, unix.W_OK|unix.X_OK)
	if parent := filepath.Dir(dir); err == unix.ENOENT && parent != dir {
		return isWritableOrCreatable(parent)
	}
	return err == nil
}

// SocketOf returns the default socket path of the node with the given name. If that path would be too long for a Unix
// socket, a hash of the name replaces the end of the name.
func SocketOf(node string) string {
	dir := Dir()
	path := filepath.Join(dir, node+".sock")
	excess := len(path) - maxSocketPathBytes
	if excess <= 0 {
		return path
	}
	sum := sha256.Sum256([]byte(node))
	hash := fmt.Sprintf("~%x", sum[:socketHashBytes])
	return filepath.Join(dir, node[:max(len(node)-excess-len(hash), 0)]+hash+".sock")
}

// PID returns the ID of the process that listens on the Unix socket at addr, which is "unix:PATH".
func PID(addr string) (int, error) {
	path, _ := strings.CutPrefix(addr, "unix:")
	c, err := net.DialTimeout("unix", path, staleSocketTimeout)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	rawConn, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	var pid int
	var pidErr error
	if err := rawConn.Control(func(fd uintptr) { pid, pidErr = platform.PeerPID(fd) }); err != nil {
		return 0, err
	}
	if pidErr != nil {
		return 0, pidErr
	}
	if pid == 0 { // the process is in another container
		return 0, errors.New("the process that listens cannot be seen from here")
	}
	return pid, nil
}

// Sockets returns the sorted paths of the sockets in Dir on which a node is listening. It deletes the sockets that
// killed nodes have left behind.
func Sockets() ([]string, error) {
	dir := Dir()
	paths := glob.FindIn(dir, "*.sock")
	if len(paths) == 0 {
		return nil, nil
	}
	if err := checkPrivateDir(dir); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(paths, func(path string) bool { return !checkOrRemoveSocket(path) }), nil
}

// checkOrRemoveSocket reports whether a process may be listening on the socket at path. Only a refused connection proves
// that none is. In that case it deletes the socket, unless the socket is so new that its owner may still be opening it.
func checkOrRemoveSocket(path string) bool {
	fi, err := os.Lstat(path)
	if err != nil || fi.Mode()&os.ModeSocket == 0 {
		return false
	}
	c, err := net.DialTimeout("unix", path, staleSocketTimeout)
	if err == nil {
		c.Close()
		return true
	}
	if errors.Is(err, syscall.ECONNREFUSED) && time.Since(fi.ModTime()) > staleSocketTimeout {
		_ = os.Remove(path) // on failure the socket remains, and is skipped anyway
	}
	return !errors.Is(err, syscall.ECONNREFUSED)
}

// Listen opens a Unix socket at path with mode 0600. These permissions are the socket's only access control, so its
// directory must be private to the current user too. Listen creates the directory if necessary, and replaces a stale
// socket.
func Listen(path string) (net.Listener, error) {
	if len(path) > maxSocketPathBytes {
		return nil, fmt.Errorf("socket %s: the path has %d bytes, but the limit for a Unix socket is %d: "+
			"set XDG_RUNTIME_DIR to a shorter directory, or name a shorter path with --socket", path, len(path), maxSocketPathBytes)
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the socket's directory: %w: set XDG_RUNTIME_DIR to a directory that you own, or name the socket with --socket", err)
	}
	if err := checkPrivateDir(dir); err != nil {
		return nil, err
	}
	if err := removeStaleSocket(path); err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("open socket %s: %w", path, err)
	}
	// Until the chmod, only the directory's mode keeps other users out.
	if err := os.Chmod(path, 0o600); err != nil {
		l.Close()
		return nil, fmt.Errorf("open socket %s: %w", path, err)
	}
	return l, nil
}

// checkPrivateDir returns an error if dir is accessible to other users or owned by one. In a shared temporary
// directory, an attacker may have created it in advance.
func checkPrivateDir(dir string) error {
	fi, err := os.Lstat(dir)
	if err != nil {
		return fmt.Errorf("check the socket's directory: %w", err)
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	switch {
	case !fi.IsDir():
		return fmt.Errorf("%s is not a directory, so no socket can be in it", dir)
	case ok && st.Uid != uint32(os.Geteuid()):
		return fmt.Errorf("directory %s belongs to user %d, not to you: choose another with --socket", dir, st.Uid)
	case fi.Mode().Perm()&0o077 != 0:
		return fmt.Errorf("directory %s is accessible to other users (mode %04o): chmod 700 it, or choose another with --socket",
			dir, fi.Mode().Perm())
	}
	return nil
}

// removeStaleSocket deletes the socket that a killed node has left at path. It returns an error if path is some other
// file, or a socket that is in use.
func removeStaleSocket(path string) error {
	fi, err := os.Lstat(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check socket %s: %w", path, err)
	}
	if fi.Mode()&os.ModeSocket == 0 {
		return fmt.Errorf("%s exists and is not a socket: remove it or choose another path", path)
	}
	if c, err := net.DialTimeout("unix", path, staleSocketTimeout); err == nil {
		c.Close()
		return fmt.Errorf("socket %s is in use by another node: choose another --id or --socket: %w", path, syscall.EADDRINUSE)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove a stale socket: %w", err)
	}
	return nil
}
