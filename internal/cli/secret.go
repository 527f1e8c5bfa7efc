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
	"weir/internal/exitcode"
	"weir/internal/run/supervisor"
	"weir/internal/secretfile"
)

const (
	// secretEnv is the environment variable that holds the cluster's secret in hex. It is never
	// a flag: everybody on a machine can read the arguments of a process.
	secretEnv = "WEIR_SECRET"
	// secretFDEnv is the environment variable of --secret-fd.
	secretFDEnv = secretEnv + "_FD"
	// secretBytes is the length of the secret.
	secretBytes = 32
	// truncatedSecretMin is how many hex digits suggest a part of a secret, and not a password such as 123456.
	truncatedSecretMin = 16
	// secretFileMax is the most that is read of a secret's file, in bytes: any more is no secret.
	secretFileMax = 4 << 10
)

// newSecret makes a secret.
func newSecret() []byte {
	b := make([]byte, secretBytes)
	_, _ = rand.Read(b) // never fails (crypto/rand)
	return b
}

// writeSecret makes the file of a new secret. The file appears whole or not at all, and never replaces that of another process.
func writeSecret(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.CreateIfAbsent(path, []byte(hex.EncodeToString(newSecret())+"\n"))
}

// hideSecret removes the secret from the environment that /proc shows of this process, where its own programs could read it. To do so
// the process executes itself anew without WEIR_SECRET, and reads the secret from a pipe.
func hideSecret() error {
	secret := os.Getenv(secretEnv)
	if secret == "" {
		return nil
	}
	env := slices.DeleteFunc(os.Environ(), func(kv string) bool { return strings.HasPrefix(kv, secretEnv+"=") })
	if len(os.Args) > 1 && slices.Contains([]string{"start", "run", "pipe", "mapreduce"}, os.Args[1]) { // no other verb takes it
		r, err := supervisor.SecretPipe(secret)
		if err != nil {
			return err
		}
		defer r.Close()                                                   // where Exec fails
		if _, err := unix.FcntlInt(r.Fd(), unix.F_SETFD, 0); err != nil { // it outlives Exec
			return fmt.Errorf("hide %s: %w", secretEnv, err)
		}
		env = append(env, secretFDEnv+"="+strconv.Itoa(int(r.Fd())))
	}
	exe, err := os.Executable()
	if err == nil {
		err = syscall.Exec(exe, os.Args, env)
	}
	return fmt.Errorf("run this program anew, without %s in its environment: %w", secretEnv, err)
}

// givenSecret is the secret that this process was given: through descriptor fd, if that is not 0, or
// by the environment. Programs that it starts find neither.
func givenSecret(fd int) (string, error) {
	os.Unsetenv(secretFDEnv)
	if fd == 0 {
		return os.Getenv(secretEnv), nil
	}
	r := os.NewFile(uintptr(fd), "secret")
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, secretFileMax))
	if err != nil {
		return "", fmt.Errorf("read the secret from descriptor %d: %w", fd, err)
	}
	return string(b), nil
}

// findSecret returns the cluster's secret from the environment or a file, and nil where neither
// is given. It warns on stderr of a file that others may read.
func findSecret(env, file string, stderr io.Writer) ([]byte, error) {
	switch {
	case env != "" && file != "":
		return nil, exitcode.Errorf(exitcode.Usage, "the secret comes from %s or from --secret-file, not from both", secretEnv)
	case env != "":
		return parseSecret(secretEnv, env)
	case file == "":
		return nil, nil
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, exitcode.Errorf(exitcode.Config, "secret file: %w", err)
	}
	defer f.Close()
	if fi, err := f.Stat(); err == nil && fi.Mode().IsRegular() && fi.Mode().Perm()&0o077 != 0 {
		fmt.Fprintf(stderr, "weir: warning: secret file %s is open to others (mode %04o), who may join the cluster with it: "+
			"chmod 600 it\n", file, fi.Mode().Perm())
	}
	text, err := secretfile.Read(f)
	if err != nil {
		return nil, exitcode.Errorf(exitcode.Config, "secret file: %w", err)
	}
	return parseSecret("secret file "+file, text)
}

// parseSecret decodes a secret that comes from somewhere. The text never is in the error. Of the two secrets that a node's file has
// during a rotation, it returns the old one.
func parseSecret(from, text string) ([]byte, error) {
	if secrets := secretfile.Parse(text); secrets != nil {
		return secrets[0], nil
	}
	text = strings.TrimSpace(text)
	if want := hex.EncodedLen(secretBytes); len(text) != want {
		hint := "it cannot be a password, so generate one with weir cluster secret, and give the same one to every node"
		if isHex := strings.Trim(text, "0123456789abcdefABCDEF \r\n") == ""; isHex && len(text) >= truncatedSecretMin {
			hint = "was it copied whole?"
		}
		return nil, exitcode.Errorf(exitcode.Usage, "%s has %d characters, a secret has %d: %s", from, len(text), want, hint)
	}
	return nil, exitcode.Errorf(exitcode.Usage, "%s has a character that is no hex digit: a secret is what weir cluster secret prints", from)
}
