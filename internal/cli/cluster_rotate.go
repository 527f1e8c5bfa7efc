package cli

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/atomicfile"
	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/internal/secretfile"
	"weir/node"
	"weir/node/api"
)

const (
	// rotateEvery is how often rotate asks how far the cluster is.
	rotateEvery = 200 * time.Millisecond
	// rotateWait is the default of --timeout. The death of a node holds a rotation up for some 5 s, and that of the leader for 20 s at most.
	rotateWait = time.Minute
)

const rotateHelp = `rotate changes the cluster's secret while records flow. All living nodes first store the new secret and accept
both. Then they drop the old one, and close every connection whose peer cannot prove the new one. API tokens stay
valid. The cluster's name changes, since it follows from the secret.

The new secret is that of --new-secret-file. If that file does not exist, rotate creates it with a new secret.
Without the flag, rotate prints a new secret on stdout. Either happens before anything changes.

The cluster finishes a rotation by itself, also if a node or this command dies. Running the command again with the
same file is always safe, and waits for the end. Running it with another secret changes to that one instead.

Each node stores the new secret in its --data-dir, and in its --secret-file if it may write that. It then restarts
with an unchanged command line. rotate names the nodes that have neither: they need the new secret at their next
start. So does a node that was down meanwhile, which keeps its data directory.`

// rotator is one run of weir cluster rotate.
type rotator struct {
	*client
	file    string
	timeout time.Duration
	at      string // the address of the node that is asked
}

func newClusterRotate() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Change the secret of a running cluster",
		Long:  rotateHelp,
		Example: `  weir cluster rotate --new-secret-file new.secret
  weir cluster rotate --status`,
		Args: cobra.NoArgs,
	}
	r := &rotator{client: newClient(cmd, "print the result as JSON; needs --new-secret-file or --status")}
	cmd.Flags().StringVar(&r.file, "new-secret-file", "", "take the new secret from `FILE`, which is created if it does not exist")
	cmd.Flags().DurationVar(&r.timeout, "timeout", rotateWait, "stop waiting after this `TIME`; the rotation continues")
	status := cmd.Flags().Bool("status", false, "only show the progress of the last rotation")
	cmd.RunE = verb(func(cmd *cobra.Command, _ []string) (err error) {
		switch {
		case *status && r.file != "":
			return exitcode.Errorf(exitcode.Usage, "--status changes nothing: leave out --new-secret-file")
		case r.json && !*status && r.file == "":
			return exitcode.Errorf(exitcode.Usage, "--json needs --new-secret-file, since the secret would go to stdout too")
		case r.timeout <= 0:
			return exitcode.Errorf(exitcode.Usage, "--timeout %v: it must be more than 0", r.timeout)
		case !*status && inTheClear(r.addr):
			return exitcode.Errorf(exitcode.Usage, "--addr %s would carry the new secret unencrypted: use https://, or run this on a node", r.addr)
		}
		var now api.Rotation
		if r.at, err = nodeAt(cmd.Context(), r.addr); err != nil {
			return err
		}
		if err := api.Do(cmd.Context(), r.at, "GET /v1/cluster/rotation", nil, &now); err != nil {
			return lacking(err, "change the secret")
		}
		if *status {
			return r.show(now)
		}
		return r.rotate(cmd.Context(), now)
	})
	return cmd
}

// statusOf returns the HTTP status with which a node has refused, or 0.
func statusOf(err error) int {
	if refused, ok := errors.AsType[*api.Error](err); ok {
		return refused.Status
	}
	return 0
}

// lacking explains the error of a node that does not know a route. Any other error stays as it is.
func lacking(err error, action string) error {
	if statusOf(err) == http.StatusNotFound {
		return exitcode.Errorf(exitcode.Failed, "the node runs an older release, which cannot %s: upgrade all nodes first", action)
	}
	return err
}

// inTheClear reports whether an address is plain HTTP to another machine.
func inTheClear(addr string) bool {
	if addr == "" || strings.HasPrefix(addr, "unix:") || strings.HasPrefix(addr, "https://") {
		return false
	}
	u, err := url.Parse("http://" + strings.TrimPrefix(addr, "http://"))
	return err == nil && u.Hostname() != "" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

func (r *rotator) rotate(ctx context.Context, before api.Rotation) error {
	if before.Obstacle != "" {
		return exitcode.Errorf(exitcode.Failed, "%s", before.Obstacle)
	}
	secret, err := r.secret()
	if err != nil {
		return err
	}
	after, err := r.await(ctx, secret)
	if err != nil {
		return err
	}
	stderr := r.cmd.ErrOrStderr()
	for _, id := range after.Volatile {
		fmt.Fprintf(stderr, "weir: warning: node %s has the new secret only in memory: give it the new one at its next start\n", id)
	}
	for _, id := range after.Down {
		fmt.Fprintf(stderr, "weir: warning: node %s is down: start it with the new secret, and keep its data dir\n", id)
	}
	switch {
	case r.json:
		return writeJSON(r.cmd.OutOrStdout(), after, true)
	case before.Cluster == after.Cluster && before.Phase != "drop":
		fmt.Fprintf(stderr, "cluster %s has this secret already\n", after.Cluster)
	default:
		fmt.Fprintf(stderr, "the old secret is locked out: the cluster is now %s, with %s\n", after.Cluster, strings.Join(after.Nodes, ", "))
	}
	return nil
}

// secret returns the new secret once the user has it.
func (r *rotator) secret() ([]byte, error) {
	if r.file == "" {
		secret := newSecret()
		if out, ok := r.cmd.OutOrStdout().(*os.File); ok {
			here, _ := out.Stat()
			if null, _ := os.Stat(os.DevNull); os.SameFile(here, null) {
				return nil, exitcode.Errorf(exitcode.Usage, "the new secret would be lost in %s: name a --new-secret-file", os.DevNull)
			}
			defer out.Sync() // fails for all but a file
		}
		return secret, printf(r.cmd, "%x\n", secret)
	}
	if _, err := os.Lstat(r.file); errors.Is(err, fs.ErrNotExist) {
		if err := writeSecret(r.file); err != nil {
			return nil, exitcode.Errorf(exitcode.Disk, "--new-secret-file: %w", err)
		}
		if err := atomicfile.SyncDir(filepath.Dir(r.file)); err != nil {
			return nil, exitcode.Errorf(exitcode.Disk, "--new-secret-file: %w", err)
		}
	}
	if both := secretfile.TryLoad(r.file); len(both) == 2 { // it is a node's file, too
		return both[1], nil
	}
	return findSecret("", r.file, r.cmd.ErrOrStderr())
}

// await offers the secret until the cluster has changed to it. Without --addr, it asks another node if that one has died.
func (r *rotator) await(ctx context.Context, secret []byte) (now api.Rotation, _ error) {
	name, begun, why := node.ClusterOf(secret), false, "no node has answered"
	limited, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	for ; limited.Err() == nil; _ = wait.Sleep(limited, rotateEvery) {
		var err error
		if now = (api.Rotation{}); begun {
			err = api.Do(limited, r.at, "GET /v1/cluster/rotation", nil, &now)
		} else {
			err = api.Do(limited, r.at, "POST /v1/cluster/rotation", api.Rotate{Secret: hex.EncodeToString(secret)}, &now)
		}
		_, gone := errors.AsType[*api.UnreachableError](err)
		switch {
		case limited.Err() != nil:
		case gone:
			if other, err := nodeAt(limited, r.addr); err == nil {
				r.at = other
			}
			begun, why = false, err.Error()
		case statusOf(err) == http.StatusServiceUnavailable:
			why = err.Error()
		case err != nil:
			return now, err
		case now.Cluster == name && (now.Phase == "done" || now.Phase == "none"):
			return now, nil
		case begun && now.To != name:
			return now, exitcode.Errorf(exitcode.Failed, "somebody else changes the secret now: this one is not the cluster's")
		default:
			begun, why = now.To == name && len(now.Nodes) > 0, strings.Join(append(now.Waiting, "the phase is "+now.Phase), "; ")
		}
	}
	if ctx.Err() != nil {
		return now, context.Cause(ctx)
	}
	return now, exitcode.Errorf(exitcode.Failed, "the rotation is not done after %v (%s): keep both secrets, and run this again", r.timeout, why)
}

// show prints how far the last rotation is.
func (r *rotator) show(now api.Rotation) error {
	if r.json {
		return writeJSON(r.cmd.OutOrStdout(), now, true)
	}
	text := map[string]string{
		"none":   "has never changed its secret",
		"spread": "accepts both secrets, and will be cluster " + now.To,
		"drop":   "is locking the old secret out",
		"done":   "has changed its secret, and the old one is locked out",
	}[now.Phase]
	if now.Phase == "spread" && len(now.Nodes) == 0 {
		now.Waiting = []string{"no living node has the new secret: run weir cluster rotate again"}
	}
	return printf(r.cmd, "cluster %s %s\n", now.Cluster, strings.Join(append([]string{text}, now.Waiting...), "\n  "))
}
