package cli

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/atomicfile"
	"weir/internal/cluster/secretfile"
	"weir/internal/failure/exitcode"
	"weir/internal/run/supervisor"
)

const (
	// secretEnv is the environment variable that holds the cluster's secret in hex. Nodes that share the secret form a
	// cluster. There is no flag for it, because every user of a machine can read the arguments of a process.
	secretEnv = "WEIR_SECRET"
	// secretFDEnv is the environment variable that names an inherited file descriptor from which to read the secret. It sets
	// the hidden flag --secret-fd.
	secretFDEnv = secretEnv + "_FD"
	// secretBytes is the length of a secret before hex encoding.
	secretBytes = 32
	// minTruncatedSecretLen selects the hint for a secret of the wrong length. A value with at least this many hex digits is
	// taken for a badly copied secret, and a shorter one for a password such as 123456.
	minTruncatedSecretLen = 16
	// maxSecretFileBytes bounds how much is read in search of a secret. Anything longer is not one.
	maxSecretFileBytes = 4 << 10
)

// newSecret generates a random secret.
func newSecret() []byte {
	b := make([]byte, secretBytes)
	_, _ = rand.Read(b) // crypto/rand.Read never fails.
	return b
}

// createSecretFile writes a new secret to path. The file appears atomically, and never replaces an existing one, which
// another process may have created.
func createSecretFile(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.CreateIfAbsent(path, []byte(hex.EncodeToString(newSecret())+"\n"))
}

// reexecWithoutSecret hides the secret from the programs that this process will run. They could read it from
// /proc/PID/environ, which shows the initial environment even after unsetenv. If WEIR_SECRET is set, the process
// therefore executes itself again without the variable, and passes the secret through a pipe. In that case the function
// returns only on failure.
func reexecWithoutSecret() error {
	secret := os.Getenv(secretEnv)
	if secret == "" {
		return nil
	}
	env := slices.DeleteFunc(os.Environ(), func(kv string) bool { return strings.HasPrefix(kv, secretEnv+"=") })
	if len(os.Args) > 1 && slices.Contains([]string{"start", "run", "pipe", "mapreduce"}, os.Args[1]) { // No other subcommand needs the secret.
		r, err := supervisor.SecretPipe(secret) // the read end of a pipe that already holds the secret
		if err != nil {
			return err
		}
		defer r.Close()                                                   // runs only if Exec fails
		if _, err := unix.FcntlInt(r.Fd(), unix.F_SETFD, 0); err != nil { // Clear close-on-exec.
			return fmt.Errorf("hide %s: %w", secretEnv, err)
		}
		env = append(env, secretFDEnv+"="+strconv.Itoa(int(r.Fd())))
	}
	exe, err := os.Executable()
	if err == nil {
		err = syscall.Exec(exe, os.Args, env)
	}
	return fmt.Errorf("re-execute this program without %s in its environment: %w", secretEnv, err)
}

// takeInheritedSecret returns the secret that this process was started with: from descriptor fd, or from the
// environment if fd is 0. It closes the descriptor and unsets secretFDEnv, so that child processes inherit neither.
func takeInheritedSecret(fd int) (string, error) {
	os.Unsetenv(secretFDEnv)
	if fd == 0 {
		return os.Getenv(secretEnv), nil
	}
	r := os.NewFile(uintptr(fd), "secret")
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, maxSecretFileBytes))
	if err != nil {
		return "", fmt.Errorf("read the secret from descriptor %d: %w", fd, err)
	}
	return string(b), nil
}

// loadSecret decodes the cluster's secret from inherited, the result of takeInheritedSecret, or from a file. It returns
// nil if neither is given. It prints a warning to stderr if other users can access the file.
func loadSecret(inherited, file string, stderr io.Writer) ([]byte, error) {
	switch {
	case inherited != "" && file != "":
		return nil, exitcode.Errorf(exitcode.Usage, "the secret is set by both %s and --secret-file: use only one of them", secretEnv)
	case inherited != "":
		return parseSecret(secretEnv, inherited)
	case file == "":
		return nil, nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, exitcode.Errorf(exitcode.Config, "secret file: %w", err)
	}
	defer f.Close()
	if fi, err := f.Stat(); err == nil && fi.Mode().IsRegular() && fi.Mode().Perm()&0o077 != 0 {
		fmt.Fprintf(stderr, "weir: warning: secret file %s is accessible to other users (mode %04o), who may join the cluster with it: "+
			"chmod 600 it\n", file, fi.Mode().Perm())
	}
	text, err := secretfile.Read(f)
	if err != nil {
		return nil, exitcode.Errorf(exitcode.Config, "secret file: %w", err)
	}
	return parseSecret("secret file "+file, text)
}

// parseSecret decodes a secret. source says where the text came from, for error messages, which never contain the text
// itself. While a cluster is changing its secret, a secret file holds both the old and the new one, and parseSecret
// returns the old one.
func parseSecret(source, text string) ([]byte, error) {
	if secrets := secretfile.Parse(text); secrets != nil {
		return secrets[0], nil
	}
	text = strings.TrimSpace(text)
	if want := hex.EncodedLen(secretBytes); len(text) != want {
		hint := "it cannot be a password, so generate one with weir cluster secret, and give the same one to every node"
		if isHex := strings.Trim(text, "0123456789abcdefABCDEF \r\n") == ""; isHex && len(text) >= minTruncatedSecretLen {
			hint = "was it copied completely?"
		}
		return nil, exitcode.Errorf(exitcode.Usage, "%s has %d characters, but a secret has %d: %s", source, len(text), want, hint)
	}
	return nil, exitcode.Errorf(exitcode.Usage, "%s has a character that is not a hex digit: generate a secret with weir cluster secret", source)
}
