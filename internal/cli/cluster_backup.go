package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
	"weir/node/admin"
	"weir/node/api"
)

// newClusterBackupCommand returns "weir cluster backup", which saves the cluster's Raft state in a file. "weir cluster
// restore" can build a new cluster from that file after all nodes are lost.
func newClusterBackupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Save the cluster's state in a file",
		Long: `backup saves a consistent copy of the cluster's state: pipelines, the positions of taps, jobs, tokens and registered
processors. Run it on any node, also while records flow. Over TCP it needs a token with admin permission. FILE is
replaced atomically and has mode 0600; - writes to stdout. It has a format version and a checksum.

A backup does not contain the state of dedupe, windows, aggregates and mode: whole, stored responses, dead letters
or shipped files. backup warns about each pipeline that has any of these. Nor does it contain the secret, pipeline
files, the input of taps or the files of sinks.`,
		Example: "  weir cluster backup weir.backup\n  weir cluster backup - | gzip >weir.backup.gz",
		Args:    argsBetween(1, 1, "a file, not %d arguments"),
	}
	client := newNodeClient(cmd, "") // adds the flag --addr; "" means no flag --json
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		b, err := saveBackup(cmd, client.addr, args[0])
		if err != nil {
			// If the error is a 404 response, the node's release lacks this API route, and the user is told to upgrade.
			return explainUnknownRoute(err, "make a backup")
		}
		// Stale means that the node could reach no leader, and sent its own copy of the state.
		if b.Stale {
			printWarnings(cmd, "no leader responded, so the backup has this node's state, which may be stale")
		}
		warnAboutOmissions(cmd, client.addr)
		// Print no confirmation unless the backup went to a regular file. It may have gone to stdout, perhaps under a name such
		// as /dev/stdout, and the message would then corrupt it.
		if info, err := os.Stat(args[0]); args[0] == "-" || err != nil || !info.Mode().IsRegular() {
			return nil
		}
		return printf(cmd, "the state of cluster %s is in %s\n", b.Cluster, args[0])
	})
	return cmd
}

// warnAboutOmissions prints a warning that lists the state which a backup does not contain. If the node cannot provide
// the list, for example because it runs an older release, the warning is generic.
func warnAboutOmissions(cmd *cobra.Command, addr string) {
	var omissions []string
	addr, err := resolveNodeAddr(cmd.Context(), addr)
	if err == nil {
		err = api.Do(cmd.Context(), addr, "GET /v1/cluster/backup/omissions", nil, &omissions)
	}
	if err != nil {
		omissions = []string{"the backup does not contain the state of dedupe, windows and aggregates, stored responses or dead letters"}
	}
	printWarnings(cmd, omissions...)
}

// saveBackup streams a backup from the node at addr to the file at path, which is replaced atomically, or to stdout if
// path is "-". It returns the backup's metadata without the state.
func saveBackup(cmd *cobra.Command, addr, path string) (b api.Backup, err error) {
	if addr, err = resolveNodeAddr(cmd.Context(), addr); err != nil {
		return b, err
	}
	if path == "-" {
		return api.CopyBackup(cmd.Context(), addr, cmd.OutOrStdout())
	}
	writeErr := atomicfile.WriteFunc(path, func(w io.Writer) error {
		b, err = api.CopyBackup(cmd.Context(), addr, w)
		return err
	})
	if _, isFileErr := errors.AsType[*os.PathError](err); isFileErr || err == nil && writeErr != nil {
		return b, exitcode.Errorf(exitcode.Disk, "%w", writeErr)
	}
	return b, err
}

// sendBackup streams backup to the node at addr, which restores it.
func sendBackup(ctx context.Context, addr string, backup api.Backup) (api.Restored, error) {
	body, w := io.Pipe()
	var writer sync.WaitGroup
	defer writer.Wait()
	defer body.Close()
	writer.Go(func() { // exits when body is closed
		// Stream writes the backup file format to w. Its callback supplies the section that holds the Raft state.
		w.CloseWithError(backup.Stream(w, func(state io.Writer) error {
			_, err := state.Write(backup.State)
			return err
		}))
	})
	// The node streams its response as a series of values, of which the last is the result.
	return lastStreamedValue[api.Restored](ctx, addr, "POST /v1/cluster/restore", body)
}

// newClusterRestoreCommand returns "weir cluster restore", which loads a backup into a running node or into the data
// directory of a node that has not started yet.
func newClusterRestoreCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create a cluster from a backup",
		Long: `restore brings back the state that weir cluster backup has saved, after all nodes are lost. - reads stdin. Start the
new nodes with empty data directories and with --join but no --expect, and run restore on one of them.
A running cluster without pipelines and tokens can be restored too. With --data-dir, restore needs no running node:
run it as the node's user, and weir start in DIR creates the cluster.

Taps continue from the backup's positions, and unfinished jobs start again. No record that a tap can read again is
lost, but those that the old cluster delivered after the backup arrive twice. The secret and the names of the nodes
may be new. restore names the pipelines that need more, such as shipped files.

A damaged file is rejected, and so is a cluster or a directory that has state. In these cases nothing changes.`,
		Example: "  weir cluster restore weir.backup\n  weir cluster restore weir.backup --data-dir /var/lib/weir/data",
		Args:    argsBetween(1, 1, "a file, not %d arguments"),
	}
	client := newNodeClient(cmd, "")
	cmd.Flags().StringVar(&dir, "data-dir", "", "restore into `DIR`, the data directory of a node that has not started yet")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if dir != "" && cmd.Flags().Changed("addr") {
			return exitcode.Errorf(exitcode.Usage, "--addr is for a running node and --data-dir for a stopped one: use only one of them")
		}
		b, err := readBackup(cmd.InOrStdin(), args[0])
		if err != nil {
			return err
		}
		var restored api.Restored
		nextStep := "the other nodes follow within seconds"
		if dir != "" {
			restored, err = admin.RestoreDir(dir, b)
			nextStep = "run weir start with --data-dir " + dir
		} else {
			restored, err = sendBackup(cmd.Context(), client.addr, b)
		}
		if err != nil {
			return explainUnknownRoute(err, "restore a backup")
		}
		printWarnings(cmd, restored.Notes...)
		return printf(cmd, "restored the backup of %s (pipelines: %d, tokens: %d): %s\n",
			time.UnixMilli(b.TakenMS).UTC().Format(time.RFC3339), restored.Pipelines, restored.Tokens, nextStep)
	})
	return cmd
}

// readBackup reads a backup from the file at path, or from stdin if path is "-".
func readBackup(stdin io.Reader, path string) (api.Backup, error) {
	if path == "-" {
		return api.ReadBackup(stdin, "stdin")
	}
	var b api.Backup
	f, err := os.Open(path)
	if err == nil {
		defer f.Close()
		b, err = api.ReadBackup(f, path)
	}
	if _, isFileErr := errors.AsType[*os.PathError](err); isFileErr {
		err = exitcode.Errorf(exitcode.Usage, "%w", err)
	}
	return b, err
}
