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
	"weir/internal/cluster/secretfile"
	"weir/internal/failure/exitcode"
	"weir/node"
	"weir/node/api"
)

const (
	// rotationPollInterval is how often the progress of a rotation is polled.
	rotationPollInterval = 200 * time.Millisecond
	// defaultRotationTimeout is the default of --timeout. It leaves time for failures: the death of a node delays a rotation
	// by about 5 s, and the death of the leader by at most 20 s.
	defaultRotationTimeout = time.Minute
)

const rotateHelp = `rotate changes the cluster's secret while records flow. All live nodes first store the new secret and accept
both. Then they drop the old one, and close every connection whose peer cannot prove the new one. API tokens stay
valid. The cluster's name changes, since it is derived from the secret.

The new secret is read from --new-secret-file. If that file does not exist, rotate creates it with a new secret.
Without the flag, rotate prints a new secret on stdout. Either happens before anything changes.

The cluster finishes a rotation by itself, also if a node or this command dies. Running the command again with the
same file is always safe, and waits for completion. Running it with another secret changes to that one instead.

Each node stores the new secret in its --data-dir, and in its --secret-file if it may write that. It then restarts
with an unchanged command line. rotate names the nodes that have neither: they need the new secret at their next
start. So does a node that was down meanwhile, which keeps its data directory.`

// A secretRotator runs "weir cluster rotate", which replaces the shared secret of a running cluster.
//
// The cluster performs the rotation itself, in two phases: in "spread" all nodes store the new secret and accept both,
// and in "drop" they stop accepting the old one. After that the phase is "done". A cluster that has never changed its
// secret reports the phase "none".
//
// secretRotator only submits the new secret and polls until the rotation is done. It makes sure that the user has a copy
// of the new secret before anything changes. A cluster's name is derived from its secret, so the name shows which secret
// is in use.
type secretRotator struct {
	*nodeClient
	secretFile string // --new-secret-file; empty means that the secret is printed
	timeout    time.Duration
	nodeAddr   string // the node that receives the requests
}

func newClusterRotateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Change the secret of a running cluster",
		Long:  rotateHelp,
		Example: `  weir cluster rotate --new-secret-file new.secret
  weir cluster rotate --status`,
		Args: cobra.NoArgs,
	}
	r := &secretRotator{nodeClient: newNodeClient(cmd, "print the result as JSON; needs --new-secret-file or --status")}
	cmd.Flags().StringVar(&r.secretFile, "new-secret-file", "", "take the new secret from `FILE`, which is created if it does not exist")
	cmd.Flags().DurationVar(&r.timeout, "timeout", defaultRotationTimeout, "stop waiting after this `TIME`; the rotation continues")
	statusOnly := cmd.Flags().Bool("status", false, "only show the progress of the last rotation")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, _ []string) (err error) {
		switch {
		case *statusOnly && r.secretFile != "":
			return exitcode.Errorf(exitcode.Usage, "--status changes nothing: leave out --new-secret-file")
		case r.asJSON && !*statusOnly && r.secretFile == "":
			return exitcode.Errorf(exitcode.Usage, "--json needs --new-secret-file, since the secret would go to stdout too")
		case r.timeout <= 0:
			return exitcode.Errorf(exitcode.Usage, "--timeout %v: it must be more than 0", r.timeout)
		case !*statusOnly && isRemotePlainHTTP(r.addr):
			return exitcode.Errorf(exitcode.Usage, "--addr %s would carry the new secret unencrypted: use https://, or run this on a node", r.addr)
		}
		var current api.Rotation
		if r.nodeAddr, err = resolveNodeAddr(cmd.Context(), r.addr); err != nil {
			return err
		}
		if err := api.Do(cmd.Context(), r.nodeAddr, "GET /v1/cluster/rotation", nil, &current); err != nil {
			return err
		}
		if *statusOnly {
			return r.printProgress(current)
		}
		return r.rotate(cmd.Context(), current)
	})
	return cmd
}

// isRemotePlainHTTP reports whether a request to addr would travel to another machine without encryption.
func isRemotePlainHTTP(addr string) bool {
	if addr == "" || strings.HasPrefix(addr, "unix:") || strings.HasPrefix(addr, "https://") {
		return false
	}
	u, err := url.Parse("http://" + strings.TrimPrefix(addr, "http://"))
	return err == nil && u.Hostname() != "" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

// rotate performs the rotation and prints the result. initial is what the cluster reported about its most recent
// rotation before this command changed anything.
func (r *secretRotator) rotate(ctx context.Context, initial api.Rotation) error {
	if initial.Obstacle != "" { // the reason why this cluster cannot change its secret
		return exitcode.Errorf(exitcode.Failed, "%s", initial.Obstacle)
	}
	secret, err := r.obtainSecret()
	if err != nil {
		return err
	}
	final, err := r.driveRotation(ctx, secret)
	if err != nil {
		return err
	}
	stderr := r.cmd.ErrOrStderr()
	// Volatile lists the nodes that could not store the new secret on disk.
	for _, id := range final.Volatile {
		fmt.Fprintf(stderr, "weir: warning: node %s has the new secret only in memory: give it the new one at its next start\n", id)
	}
	for _, id := range final.Down {
		fmt.Fprintf(stderr, "weir: warning: node %s is down: start it with the new secret, and keep its data directory\n", id)
	}
	switch {
	case r.asJSON:
		return writeJSON(r.cmd.OutOrStdout(), final, true)
	// An unchanged name means that the cluster had this secret already. If it was still dropping the old one, however, this
	// command has waited for the end of that rotation, and reports it as usual.
	case initial.Cluster == final.Cluster && initial.Phase != "drop":
		fmt.Fprintf(stderr, "cluster %s already has this secret\n", final.Cluster)
	default:
		fmt.Fprintf(stderr, "the old secret is locked out: the cluster is now %s, with %s\n", final.Cluster, strings.Join(final.Nodes, ", "))
	}
	return nil
}

// obtainSecret returns the new secret, after making sure that the user has a durable copy. Without --new-secret-file it
// generates a secret and prints it. Otherwise it reads that file, which it first creates if necessary.
func (r *secretRotator) obtainSecret() ([]byte, error) {
	if r.secretFile == "" {
		secret := newSecret()
		if out, ok := r.cmd.OutOrStdout().(*os.File); ok {
			outInfo, _ := out.Stat()
			if null, _ := os.Stat(os.DevNull); os.SameFile(outInfo, null) {
				return nil, exitcode.Errorf(exitcode.Usage, "the new secret would be lost in %s: name a --new-secret-file", os.DevNull)
			}
			defer out.Sync() // fails harmlessly unless stdout is a regular file
		}
		return secret, printf(r.cmd, "%x\n", secret)
	}
	if _, err := os.Lstat(r.secretFile); errors.Is(err, fs.ErrNotExist) {
		if err := createSecretFile(r.secretFile); err != nil {
			return nil, exitcode.Errorf(exitcode.Disk, "--new-secret-file: %w", err)
		}
		if err := atomicfile.SyncDir(filepath.Dir(r.secretFile)); err != nil {
			return nil, exitcode.Errorf(exitcode.Disk, "--new-secret-file: %w", err)
		}
	}
	// The file may also be the --secret-file of a node. During a rotation that node stores two secrets in it, first the old
	// one and then the new one. So if the command is being run again and finds two, it must submit the second.
	if secrets := secretfile.TryLoad(r.secretFile); len(secrets) == 2 {
		return secrets[1], nil
	}
	return loadSecret("", r.secretFile, r.cmd.ErrOrStderr())
}

// driveRotation submits secret until the cluster accepts it, and then polls until the rotation is done. If the node
// becomes unreachable it submits again, to another node unless --addr names one.
func (r *secretRotator) driveRotation(ctx context.Context, secret []byte) (state api.Rotation, _ error) {
	// newCluster is the name that the cluster will have under the new secret. waitReason goes into the timeout error.
	newCluster, accepted, waitReason := node.ClusterOf(secret), false, "no node has responded"
	waitCtx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	for ; waitCtx.Err() == nil; _ = wait.Sleep(waitCtx, rotationPollInterval) {
		var err error
		if state = (api.Rotation{}); accepted {
			err = api.Do(waitCtx, r.nodeAddr, "GET /v1/cluster/rotation", nil, &state)
		} else {
			err = api.Do(waitCtx, r.nodeAddr, "POST /v1/cluster/rotation", api.Rotate{Secret: hex.EncodeToString(secret)}, &state)
		}
		_, unreachable := errors.AsType[*api.UnreachableError](err)
		switch {
		case waitCtx.Err() != nil:
		case unreachable:
			if other, err := resolveNodeAddr(waitCtx, r.addr); err == nil {
				r.nodeAddr = other
			}
			accepted, waitReason = false, err.Error()
		case httpStatusOf(err) == http.StatusServiceUnavailable:
			waitReason = err.Error()
		case err != nil:
			return state, err
		case state.Cluster == newCluster && (state.Phase == "done" || state.Phase == "none"):
			return state, nil
		// state.To is the name that the cluster will have after the rotation in progress.
		case accepted && state.To != newCluster:
			return state, exitcode.Errorf(exitcode.Failed, "another rotation is in progress: the cluster is not using this secret")
		default:
			// The secret counts as accepted only while some node has it (state.Nodes). Otherwise the next iteration submits it
			// again. state.Waiting has a sentence for each node that the rotation is waiting for.
			accepted, waitReason = state.To == newCluster && len(state.Nodes) > 0, strings.Join(append(state.Waiting, "the phase is "+state.Phase), "; ")
		}
	}
	if ctx.Err() != nil {
		return state, context.Cause(ctx)
	}
	return state, exitcode.Errorf(exitcode.Failed, "the rotation is not done after %v (%s): keep both secrets, and run this again", r.timeout, waitReason)
}

// printProgress prints how far the most recent rotation has got.
func (r *secretRotator) printProgress(state api.Rotation) error {
	if r.asJSON {
		return writeJSON(r.cmd.OutOrStdout(), state, true)
	}
	text := map[string]string{
		"none":   "has never changed its secret",
		"spread": "accepts both secrets, and will be cluster " + state.To,
		"drop":   "is locking the old secret out",
		"done":   "has changed its secret, and the old one is locked out",
	}[state.Phase]
	// If all nodes that had the new secret have died, the rotation cannot proceed.
	if state.Phase == "spread" && len(state.Nodes) == 0 {
		state.Waiting = []string{"no live node has the new secret: run weir cluster rotate again"}
	}
	return printf(r.cmd, "cluster %s %s\n", state.Cluster, strings.Join(append([]string{text}, state.Waiting...), "\n  "))
}
