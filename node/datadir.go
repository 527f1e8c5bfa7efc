package node

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"weir/consensus"
	"weir/internal/base/atomicfile"
	"weir/internal/base/filelock"
	"weir/internal/base/wait"
	"weir/internal/cluster/callerdir"
	"weir/internal/dead"
	"weir/internal/formatversion"
	"weir/node/internal/secretrotation"
	"weir/topology"
)

const (
	// maxIdentityBytes limits how much of node.json is read. The file normally has about 200 bytes.
	maxIdentityBytes = 4 << 10
	// dataDirCheckInterval is how often a node checks that its data directory still exists. A check costs two stat calls.
	dataDirCheckInterval = time.Second
)

// dataDir is a node's data directory, which holds everything that must survive a restart:
//
//	lock       locked with flock by the process that uses the directory; contains its PID
//	node.json  the node's identity, rewritten at each start before the socket opens
//	log        the durable Raft state (consensus.Store)
//	dead.db    the dead letters stored on this node
//	state/     the node's replicas of shards (shardhost.Host)
//
// Once the cluster's secret has been replaced with a new one, the directory also holds that (secretrotation.Store).
//
// If path is empty, nothing is persisted, and the dataDir only carries an identity that was generated in memory.
//
// The command `weir run --join` starts a temporary node, called the caller, to run a pipeline on an existing cluster. A
// caller's path is empty, but it may store dead letters in the data directory of that command.
type dataDir struct {
	path        string
	noSync      bool
	lock        *os.File         // nil if path is empty
	raftStore   *consensus.Store // nil if path is empty
	deadLetters *dead.Store      // nil if path is empty, except on a caller that stores dead letters
	secrets     *secretrotation.Store
	nodeIdentity
}

// nodeIdentity is the content of node.json: the node's name and private key. Anyone who has it can impersonate the
// node.
type nodeIdentity struct {
	Version int             `json:"version"`
	ID      topology.NodeID `json:"id"`
	Seed    []byte          `json:"seed"`    // seed of the node's ed25519 key
	Cluster string          `json:"cluster"` // the cluster's name at the node's first start; the name is derived from the secret
	Boot    uint64          `json:"boot"`    // identifies the incarnation; grows by one with each start
}

// DirError reports why a data directory cannot be used.
type DirError struct {
	Dir  string
	Err  error
	Code int // from sysexits.h: 74 for a disk error, 75 for a directory in use, 78 for the wrong directory
}

func (e *DirError) Error() string { return fmt.Sprintf("data directory %s: %v", e.Dir, e.Err) }
func (e *DirError) Unwrap() error { return e.Err }

// ExitCode returns the exit code for the process.
func (e *DirError) ExitCode() int { return e.Code }

// KeptID returns the node ID that is kept in a data directory from an earlier start. It returns "" if dir is "" or has
// not been used by a node yet.
func KeptID(dir string) (topology.NodeID, error) {
	if dir == "" {
		return "", nil
	}
	d := &dataDir{path: dir}
	_, err := d.readIdentity()
	return d.ID, err
}

// openDataDir locks the data directory for this process, opens its stores and increments the node's boot number.
// Errors that are caused by the directory have the type *DirError.
func openDataDir(cfg Config) (*dataDir, error) {
	clusterName := ClusterOf(cfg.Secret) // derived from the secret
	d := &dataDir{path: cfg.DataDir, noSync: cfg.Hooks.noSync()}
	if d.path == "" {
		err := d.generateIdentity(cfg, clusterName)
		if err == nil {
			err = d.openSecrets(cfg)
		}
		// A caller has no DataDir, but may store dead letters in its command's directory.
		if err == nil && cfg.Caller.Path != "" {
			d.deadLetters, err = openCallerDeadLetters(cfg.Caller)
		}
		return d, err
	}
	if err := d.createAndLock(); err != nil {
		return nil, err
	}
	if err := d.openStores(cfg, clusterName); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// generateIdentity creates the name and key of a node that starts for the first time.
func (d *dataDir) generateIdentity(cfg Config, clusterName string) error {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return fmt.Errorf("make the node's key: %w", err)
	}
	// Without a configured ID, name the node after its first role, or "node" if it has no roles.
	id := cmp.Or(cfg.ID, NewID(append(roleNames(cfg.Roles), "node")[0]))
	d.nodeIdentity = nodeIdentity{Version: formatversion.DataDir, ID: id, Seed: key.Seed(), Cluster: clusterName, Boot: cfg.firstBoot()}
	return nil
}

// createAndLock creates the directory if necessary, takes its exclusive lock, and writes this process's PID to the
// lock file.
func (d *dataDir) createAndLock() error {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return d.diskError("create it", err)
	}
	f, err := os.OpenFile(d.filePath("lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return d.diskError("lock it", err)
	}
	if err := filelock.Try(f, "--data-dir"); err != nil {
		defer f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			pid, _ := io.ReadAll(io.LimitReader(f, 20)) // empty if the holder has only just taken the lock
			return &DirError{d.path, fmt.Errorf("it is in use by process %s: stop that node, or choose another directory",
				cmp.Or(strings.TrimSpace(string(pid)), "unknown")), 75}
		}
		return d.diskError("lock it", err)
	}
	d.lock = f
	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err != nil {
		return errors.Join(d.diskError("lock it", err), d.close())
	}
	return nil
}

// openStores loads or creates the node's identity, opens the secrets, the Raft store and the dead letters, and
// finally persists the next boot number.
func (d *dataDir) openStores(cfg Config, clusterName string) error {
	exists, err := d.readIdentity()
	switch {
	case err != nil:
		return err
	case exists && cfg.ID != "" && cfg.ID != d.ID:
		err = &DirError{d.path, fmt.Errorf("it belongs to node %s, not to %s: leave out the name, or choose another directory", d.ID, cfg.ID), 78}
	case exists:
	case d.hasFile("log"):
		err = &DirError{d.path, fmt.Errorf("node.json, which identifies the node, is missing: put it back, or %s", d.recoveryHint()), 74}
	default:
		if err = d.generateIdentity(cfg, clusterName); err == nil {
			d.Boot = 0 // marks a node that has never started, and so may have no Raft log yet
			err = d.writeIdentity()
		}
	}
	if err != nil {
		return err
	}
	if err := d.openSecrets(cfg); err != nil {
		return err
	}
	if d.Boot > 0 && !d.hasFile("log") {
		return &DirError{d.path, fmt.Errorf("log, the node's Raft log, is missing: put it back, or %s", d.recoveryHint()), 74}
	}
	// The store calls cfg.Broken when a write fails. The commit hook lets the simulator intercept writes.
	d.raftStore, err = consensus.OpenStore(consensus.StoreConfig{Path: d.filePath("log"), NoSync: d.noSync, Broken: cfg.Broken, Commit: cfg.Hooks.commitHook()})
	if errors.Is(err, consensus.ErrDamaged) {
		return &DirError{d.path, fmt.Errorf("%w: %s", err, d.recoveryHint()), 74}
	}
	if err != nil {
		return err
	}
	if err := d.openDeadLetters(); err != nil {
		return err
	}
	if d.Boot == 0 {
		d.Boot = cfg.firstBoot()
	} else {
		d.Boot++
	}
	return d.writeIdentity()
}

// openDeadLetters opens dead.db, and translates its errors into a *DirError.
func (d *dataDir) openDeadLetters() (err error) {
	d.deadLetters, err = dead.Open(d.filePath("dead.db"), d.noSync)
	switch {
	case errors.Is(err, dead.ErrNewer):
		return &DirError{d.path, fmt.Errorf("dead.db: %w", err), 78}
	case errors.Is(err, dead.ErrDamaged):
		return &DirError{d.path, fmt.Errorf("dead.db, which holds dead letters: %w: move it away to start without them", err), 74}
	case err != nil:
		return d.diskError("open dead.db", err)
	}
	return nil
}

// openCallerDeadLetters opens the dead letters of a caller. The cluster knows the caller's pipeline by a different name
// in each run, such as "etl~2", which is in dir.Pass. The dead letters must outlive the run, so they are stored under
// dir.Pipeline, the name in the pipeline file.
func openCallerDeadLetters(dir callerdir.Dir) (*dead.Store, error) {
	d := &dataDir{path: dir.Path}
	if err := d.openDeadLetters(); err != nil {
		return nil, err
	}
	// Make the stored dead letters appear under the name that the pipeline has in this run.
	d.deadLetters.Alias(dir.Pipeline, dir.Pass)
	return d.deadLetters, nil
}

// openSecrets loads the cluster secrets that the node has stored. It does not check that the directory belongs to this
// cluster: Node.verifySecret does that.
func (d *dataDir) openSecrets(cfg Config) (err error) {
	// The store compares the configured secret with the ones that the node has had. It recognizes the first of those by
	// d.Cluster, the name that is derived from it.
	d.secrets, err = secretrotation.OpenStore(secretrotation.StoreConfig{
		Given: cfg.Secret, File: cfg.SecretFile, Dir: d.path, First: d.Cluster, NoSync: d.noSync,
	})
	if err != nil {
		return &DirError{d.path, err, 74}
	}
	return nil
}

func (d *dataDir) privateKey() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(d.Seed) }

// close closes the stores and unlocks the directory.
func (d *dataDir) close() error {
	var err error
	if d.raftStore != nil {
		err = d.raftStore.Close()
	}
	if d.deadLetters != nil {
		err = errors.Join(err, d.deadLetters.Close())
	}
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return err
}

func (d *dataDir) hasFile(name string) bool {
	_, err := os.Lstat(d.filePath(name))
	return err == nil
}

func (d *dataDir) filePath(name string) string { return filepath.Join(d.path, name) }

// diskError wraps an operating system error in a *DirError. op describes the operation that failed.
func (d *dataDir) diskError(op string, err error) error {
	if errors.Is(err, syscall.ENOTDIR) {
		return &DirError{d.path, errors.New("there is a file of that name: choose another directory"), 78}
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // DirError already names the path
	}
	return &DirError{d.path, fmt.Errorf("%s: %w: a node must be able to write there", op, err), 74}
}

// recoveryHint tells the user what to do about a directory that cannot be read. Its dead letters are still usable.
func (d *dataDir) recoveryHint() string {
	return "remove everything in " + d.path + " except dead.db (the dead letters) to start as a new node"
}

// readIdentity loads and verifies node.json. exists is false if there is no such file.
func (d *dataDir) readIdentity() (exists bool, err error) {
	f, err := os.Open(d.filePath("node.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, d.diskError("read it", err)
	}
	defer f.Close() // read-only, so the error does not matter
	b, err := io.ReadAll(io.LimitReader(f, maxIdentityBytes))
	if err != nil {
		return false, d.diskError("read it", err)
	}
	text, sum, _ := strings.Cut(string(b), "\n")
	var id nodeIdentity
	if err := json.Unmarshal([]byte(text), &id); err == nil && id.Version > formatversion.DataDir {
		return false, &DirError{d.path, fmt.Errorf("it was written by a newer weir: its format is %d, this one reads %d", id.Version, formatversion.DataDir), 78}
	}
	if err := json.Unmarshal([]byte(text), &id); err != nil || sum != checksumLine(text) || len(id.Seed) != ed25519.SeedSize {
		return false, &DirError{d.path, fmt.Errorf("node.json is damaged: %s", d.recoveryHint()), 74}
	}
	d.nodeIdentity = id
	return true, nil
}

// writeIdentity atomically replaces node.json. The old file remains until the new one is on disk.
func (d *dataDir) writeIdentity() error {
	b, _ := json.Marshal(d.nodeIdentity) // cannot fail for strings, bytes and numbers
	if err := atomicfile.Replace(d.filePath("node.json"), []byte(string(b)+"\n"+checksumLine(string(b))), !d.noSync); err != nil {
		return d.diskError("write it", err)
	}
	return nil
}

// checksumLine returns the second line of node.json: the CRC-32C of the first line, in hex.
func checksumLine(text string) string {
	return fmt.Sprintf("%08x\n", crc32.Checksum([]byte(text), crc32.MakeTable(crc32.Castagnoli)))
}

// watchForRemoval logs one error if the directory is removed or replaced while the node runs. The process can continue
// with its open files, but the next start will not find them.
func (d *dataDir) watchForRemoval(ctx context.Context, log *slog.Logger) {
	for d.path != "" && wait.Sleep(ctx, dataDirCheckInterval) == nil {
		held, err := d.lock.Stat()
		onDisk, statErr := os.Stat(d.filePath("lock"))
		if err == nil && (errors.Is(statErr, fs.ErrNotExist) || statErr == nil && !os.SameFile(held, onDisk)) {
			log.Error("the data directory was removed or replaced: drain this node and start it again, or it will next start as a new node", "dir", d.path)
			return
		}
	}
}
