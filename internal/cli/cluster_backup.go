package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"weir/internal/backupfile"
	"weir/internal/base/atomicfile"
	"weir/internal/failure/exitcode"
	"weir/node"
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

Use --full to add the state of dedupe, windows, aggregates and mode: whole, stored responses, dead letters, the lists
of files that were read and written, and shipped files. Each pipeline with state then pauses in turn, until none of
its records is in flight. Other pipelines keep running. If a pipeline's records do not settle within --timeout, or a
node with state is down, backup exits 75 and names the role.

Without --full, backup warns about what it omits. No backup contains the secret, pipeline files, the input of taps or
the files of sinks.`,
		Example: "  weir cluster backup weir.backup --full\n  weir cluster backup - | gzip >weir.backup.gz",
		Args:    argsBetween(1, 1, "a file, not %d arguments"),
	}
	client := newNodeClient(cmd, "") // adds the flag --addr; "" means no flag --json
	full := cmd.Flags().Bool("full", false, "include the state of roles, stored responses, dead letters and shipped files")
	timeout := cmd.Flags().Duration("timeout", 0, "with --full: wait at most `DURATION` for the records in flight (default 30s, at most 1h)")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if !*full && *timeout != 0 && os.Getenv("WEIR_TIMEOUT") == "" { // The variable may be meant for other subcommands.
			return exitcode.Errorf(exitcode.Usage, "--timeout requires --full")
		}
		addr, err := resolveNodeAddr(cmd.Context(), client.addr)
		if err = cmp.Or(checkTimeout(*timeout), err); err != nil {
			return err
		}
		var b api.Backup
		err = saveBackup(cmd, args[0], func(w io.Writer) (err error) {
			if *full {
				return api.CopyFullBackup(cmd.Context(), addr, *timeout, w)
			}
			b, err = api.CopyBackup(cmd.Context(), addr, w)
			return err
		})
		if err != nil {
			return err
		}
		// Stale means that the node could reach no leader, and sent its own copy of the state.
		if b.Stale {
			printWarnings(cmd, "no leader responded, so the backup has this node's state, which may be stale")
		}
		warnAboutOmissions(cmd, addr, *full)
		// Print no confirmation unless the backup went to a regular file. It may have gone to stdout, perhaps under a name such
		// as /dev/stdout, and the message would then corrupt it.
		if info, err := os.Stat(args[0]); args[0] == "-" || err != nil || !info.Mode().IsRegular() {
			return nil
		}
		if *full {
			return printf(cmd, "a full backup of the cluster is in %s\n", args[0])
		}
		return printf(cmd, "the state of cluster %s is in %s\n", b.Cluster, args[0])
	})
	return cmd
}

// warnAboutOmissions prints a warning that lists the state which a backup does not contain. If the node cannot provide
// the list, the warning is generic.
func warnAboutOmissions(cmd *cobra.Command, addr string, full bool) {
	var omissions []string
	route := "GET /v1/cluster/backup/omissions"
	if full {
		route += "?full=true"
	}
	if err := api.Do(cmd.Context(), addr, route, nil, &omissions); err != nil && !full {
		omissions = []string{"the backup does not contain the state of dedupe, windows and aggregates, stored responses or dead letters: use --full"}
	}
	printWarnings(cmd, omissions...)
}

// saveBackup has download write to the file at path, which is replaced atomically, or to stdout if path is "-".
func saveBackup(cmd *cobra.Command, path string, download func(io.Writer) error) (err error) {
	if path == "-" {
		return download(cmd.OutOrStdout())
	}
	writeErr := atomicfile.WriteFunc(path, func(w io.Writer) error {
		err = download(w)
		return err
	})
	if _, isFileErr := errors.AsType[*os.PathError](err); isFileErr || err == nil && writeErr != nil {
		return exitcode.Errorf(exitcode.Disk, "%w", writeErr)
	}
	return err
}

// sendBackup streams backup to the node at addr, which restores it.
func sendBackup(ctx context.Context, addr string, backup api.Backup) (api.Restored, error) {
	return uploadToNode[api.Restored](ctx, addr, "POST /v1/cluster/restore", func(w io.Writer) error {
		// Stream writes the backup file format to w. Its callback supplies the section that holds the Raft state.
		return backup.Stream(w, func(state io.Writer) error {
			_, err := state.Write(backup.State)
			return err
		})
	})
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
may be new, and so may their number. A full backup needs a node with a data directory that has room for all of it.
After any other backup, restore names the pipelines that need more, such as shipped files.

A damaged file is rejected, and so is a cluster or a directory that has state. In these cases nothing changes.
If restore is interrupted, run it again.`,
		Example: "  weir cluster restore weir.backup\n  weir cluster restore weir.backup --data-dir /var/lib/weir/data",
		Args:    argsBetween(1, 1, "a file, not %d arguments"),
	}
	client := newNodeClient(cmd, "")
	cmd.Flags().StringVar(&dir, "data-dir", "", "restore into `DIR`, the data directory of a node that has not started yet")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if dir != "" && cmd.Flags().Changed("addr") {
			return exitcode.Errorf(exitcode.Usage, "--addr is for a running node and --data-dir for a stopped one: use only one of them")
		}
		restored, err := restoreFile(cmd, args[0], client.addr, dir)
		if err != nil {
			return err
		}
		nextStep := "the other nodes follow within seconds"
		if dir != "" {
			nextStep = "run weir start with --data-dir " + dir
		}
		printWarnings(cmd, restored.Notes...)
		return printf(cmd, "restored the backup of %s (pipelines: %d, tokens: %d): %s\n",
			time.UnixMilli(restored.TakenMS).UTC().Format(time.RFC3339), restored.Pipelines, restored.Tokens, nextStep)
	})
	return cmd
}

// restoreFile restores the backup at path, or on stdin if path is "-", into dir. If dir is "", it sends the backup to
// the node at addr.
func restoreFile(cmd *cobra.Command, path, addr, dir string) (restored api.Restored, err error) {
	source, name := cmd.InOrStdin(), "stdin"
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return restored, exitcode.Errorf(exitcode.Usage, "%w", err)
		}
		defer f.Close()
		source, name = f, path
	}
	in := bufio.NewReader(source)
	if backupfile.IsFull(in) {
		restored, err = restoreInFull(cmd.Context(), source, in, addr, dir)
		if errors.Is(err, backupfile.ErrDamaged) || errors.Is(err, backupfile.ErrNewer) {
			err = exitcode.Errorf(exitcode.Data, "%s %w: nothing is changed", name, err)
		}
		return restored, err
	}
	b, err := api.ReadBackup(in, name)
	switch _, isFileErr := errors.AsType[*os.PathError](err); {
	case isFileErr:
		err = exitcode.Errorf(exitcode.Usage, "%w", err)
	case err != nil:
	case dir != "":
		restored, err = node.RestoreDir(dir, b)
	default:
		restored, err = sendBackup(cmd.Context(), addr, b)
	}
	restored.TakenMS = b.TakenMS
	return restored, err
}

// restoreInFull restores the full backup in buffered, which reads from source. The backup is verified first, and so
// read twice. Input that does not allow this goes through a temporary file.
func restoreInFull(ctx context.Context, source, buffered io.Reader, addr, dir string) (none api.Restored, _ error) {
	f, _ := source.(*os.File)
	var size int64
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() { // Stat fails for a nil file.
		size = info.Size()
	} else {
		if f, err = os.CreateTemp("", "weir-restore-"); err != nil {
			return none, exitcode.Wrap(exitcode.Disk, err)
		}
		defer f.Close()
		_ = os.Remove(f.Name()) // The open file stays usable.
		if size, err = io.Copy(f, buffered); err != nil {
			return none, exitcode.Wrap(exitcode.Disk, err)
		}
	}
	if dir != "" {
		return node.RestoreDirInFull(dir, io.NewSectionReader(f, 0, size))
	}
	if _, err := backupfile.Verify(io.NewSectionReader(f, 0, size)); err != nil {
		return none, err
	}
	return lastStreamedValue[api.Restored](ctx, addr, "POST /v1/cluster/restore/full", io.NewSectionReader(f, 0, size))
}
