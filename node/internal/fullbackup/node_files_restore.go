package fullbackup

// A restore cannot know which nodes will serve a tap or a sink, since they may join later. So the files of node_files.go
// stay on the restoring node, State.RestoredOn, and each node fetches those of a role before it first runs that role. It
// gets the files of the old node with its own name, or else those of all old nodes.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/backupfile"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/failure/exitcode"
	"weir/internal/roleconfig"
	"weir/topology"
)

// restoredDirName is the directory, in a data directory, that has the restored sections under their names. It also has a
// marker for each role whose files this node has fetched.
const restoredDirName = "restored"

// fetchesPerWarning makes a waiting role repeat its warning about once a minute.
const fetchesPerWarning = 60

// errFetchInterrupted means that the restoring node is down, or that the connection to it has failed.
var errFetchInterrupted = errors.New("it does not respond")

// exportRestored adds the restored files with which a node is to run a role, named DIRECTORY/PATH.
func (s *Service) exportRestored(key roleconfig.Key, node topology.NodeID, add addSection) error {
	dir := s.roleDir(restoredDirName, key)
	oldNodes := glob.FindIn(dir, "*")
	if own := filepath.Join(dir, string(node)); slices.Contains(oldNodes, own) {
		oldNodes = []string{own}
	}
	for _, root := range oldNodes {
		if err := addTree(add, "", root); err != nil {
			return err
		}
	}
	return nil
}

// fetchRestoredFiles returns once this node has the files of a tap or sink from the last restore, if there are any.
// Without them it could count lines twice, so it waits until the restoring node responds or is declared lost.
func (s *Service) fetchRestoredFiles(ctx context.Context, key roleconfig.Key) error {
	for attempt := 0; ; attempt++ {
		state := s.cfg.Consensus.State()
		if s.cfg.DataDir == "" || !needsRestoredFiles(state, key, s.cfg.Self) {
			return nil
		}
		// Taps need the outputs too, in order not to read them.
		err := s.fetchOnce(ctx, state, roleconfig.Key{Pipeline: key.Pipeline, Role: filetable.AllSinks})
		if err == nil {
			err = s.fetchOnce(ctx, state, key)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, errFetchInterrupted) || wait.Sleep(ctx, retryDelay) != nil {
			return exitcode.Errorf(exitcode.Disk, "fetch the restored lists of files from node %s: %w", state.RestoredOn, err)
		}
		if attempt%fetchesPerWarning == 0 {
			s.cfg.Log.Warn("waiting for the backup's lists of files: start the node that restored it, or weir cluster evict that node",
				"pipeline", key.Pipeline, "role", key.Role, "peer", state.RestoredOn)
		}
	}
}

// needsRestoredFiles reports whether a role is from a backup, and a node has not read its own input for it since.
func needsRestoredFiles(s *state.State, key roleconfig.Key, node topology.NodeID) bool {
	p, _ := s.Pipeline(key.Pipeline)
	hasRead := func(c state.Claim) bool { return c.Role == key.Role && !c.Shared && c.Holder == node }
	return s.RestoredOn != "" && p.Created <= s.RestoredUpTo && !slices.ContainsFunc(p.Claims, hasRead)
}

func (s *Service) fetchOnce(ctx context.Context, state *state.State, key roleconfig.Key) error {
	if err := wait.Acquire(ctx, s.fetchSlot); err != nil {
		return err
	}
	defer func() { <-s.fetchSlot }()
	marker := filepath.Join(restoredDirName, key.Pipeline, fmt.Sprintf("%s.fetched-%d", key.Role, state.RestoredUpTo))
	if _, err := os.Stat(filepath.Join(s.cfg.DataDir, marker)); err == nil {
		return nil
	}
	_, inRoster := state.Node(state.RestoredOn)
	// The restoring node is the only voter before it has entered the roster.
	if isUp := inRoster || slices.Equal(state.Voters, []topology.NodeID{state.RestoredOn}); !isUp {
		return errFetchInterrupted
	}
	if err := s.download(ctx, state.RestoredOn, key); err != nil {
		return err
	}
	return s.storeFile(filepath.Dir(marker), filepath.Base(marker), strings.NewReader(""))
}

func (s *Service) download(ctx context.Context, from topology.NodeID, key roleconfig.Key) error {
	conn, err := s.cfg.Dial(ctx, from)
	if err != nil {
		return errFetchInterrupted
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var storeErr error
	resp, err := roundTrip(conn, request{Op: opExportRestored, Role: key, Node: s.cfg.Self}, func(section backupfile.Section, r io.Reader) error {
		if storeErr != nil {
			return nil
		}
		dir, name, _ := strings.Cut(section.Name, "/")
		if dir == connector.FileTables.Name {
			storeErr = s.table(key).Import(key.Role, r)
		} else if slices.Contains(s.cfg.NodeDirs, connector.NodeDir{Name: dir, InBackup: true}) {
			storeErr = s.storeFile(filepath.Join(dir, key.Pipeline, key.Role), name, r)
		}
		return nil // If the stream has failed, its next read fails too.
	})
	switch {
	case err != nil:
		return errFetchInterrupted
	case resp.Error != "":
		return errors.New(resp.Error)
	}
	return storeErr
}

// storeFile durably writes a file below dir, which is relative to the data directory. name may come from a backup.
func (s *Service) storeFile(dir, name string, content io.Reader) error {
	if !filepath.IsLocal(name) {
		return fmt.Errorf("%w (it has a file named %.200q)", backupfile.ErrDamaged, name)
	}
	path := filepath.Join(s.cfg.DataDir, dir, name)
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = atomicfile.WriteFunc(path, copyFrom(content))
	}
	for parent := filepath.Dir(filepath.Join(dir, name)); parent != "." && err == nil; parent = filepath.Dir(parent) {
		err = atomicfile.SyncDir(filepath.Join(s.cfg.DataDir, filepath.Dir(parent)))
	}
	return err
}
