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
	"weir/internal/base/wait"
	"weir/internal/callerdir"
	"weir/node/dead"
	"weir/node/internal/secretrotation"
	"weir/topology"
)

const (
	// dirVersion is the version of the data dir's layout.
	dirVersion = 1
	// identityBytesMax is the longest node.json that is read, in bytes: one has some 200.
	identityBytesMax = 4 << 10
	// dirLook is how often a node looks whether its data dir is still there, which costs two stats.
	dirLook = time.Second
)

// dataDir is what a node keeps over its restarts. Without a path it keeps nothing, and only has the node's identity:
//
//	lock       is locked by the process that runs there, and holds its number
//	node.json  is the identity of the node, written at each start before the socket opens
//	log        is what the node must not forget of the log (consensus.Store)
//	dead.db    is the dead letters that the node keeps
//	state/     is its replicas of keyed state (shardhost.Host)
//
// After a rotation it also has the cluster's secret (secretrotation.Store).
type dataDir struct {
	path    string
	noSync  bool
	lock    *os.File         // nil without a path
	store   *consensus.Store // nil without a path
	letters *dead.Store      // likewise
	secrets *secretrotation.Store
	identity
}

// identity is the name and the key of a node. Who has it can run in the node's place.
type identity struct {
	Version int             `json:"version"`
	ID      topology.NodeID `json:"id"`
	Seed    []byte          `json:"seed"`    // of the node's key, ed25519
	Cluster string          `json:"cluster"` // the name of the node's cluster at its first start
	Boot    uint64          `json:"boot"`    // counts the node's starts, from Config.firstBoot
}

// DirError says why a data dir cannot be used.
type DirError struct {
	Dir  string
	Err  error
	Code int // of sysexits.h: 74 for the disk, 75 for a directory in use, 78 for a wrong one
}

func (e *DirError) Error() string { return fmt.Sprintf("data dir %s: %v", e.Dir, e.Err) }
func (e *DirError) Unwrap() error { return e.Err }

// ExitCode is the exit code of the process.
func (e *DirError) ExitCode() int { return e.Code }

// KeptID is the name of the node that a data dir belongs to, "" where the dir is new or "".
func KeptID(dir string) (topology.NodeID, error) {
	if dir == "" {
		return "", nil
	}
	d := &dataDir{path: dir}
	_, err := d.read()
	return d.ID, err
}

// openDataDir locks the directory for this process and counts the node's start. Its errors are *DirError where the directory
// is at fault.
func openDataDir(cfg Config) (*dataDir, error) {
	cluster := ClusterOf(cfg.Secret)
	d := &dataDir{path: cfg.DataDir, noSync: cfg.Hooks.noSync()}
	if d.path == "" {
		err := cmp.Or(d.become(cfg, cluster), d.openSecrets(cfg))
		if err == nil && cfg.Caller.Path != "" {
			d.letters, err = openCallerLetters(cfg.Caller)
		}
		return d, err
	}
	if err := d.take(); err != nil {
		return nil, err
	}
	if err := d.begin(cfg, cluster); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// become gives the node its identity, at its first start.
func (d *dataDir) become(cfg Config, cluster string) error {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return fmt.Errorf("make the node's key: %w", err)
	}
	id := cmp.Or(cfg.ID, NewID(append(namesOf(cfg.Roles), "node")[0]))
	d.identity = identity{Version: dirVersion, ID: id, Seed: key.Seed(), Cluster: cluster, Boot: cfg.firstBoot()}
	return nil
}

// take makes the directory, unless it is there, and locks it.
func (d *dataDir) take() error {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return d.disk("make it", err)
	}
	f, err := os.OpenFile(d.file("lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return d.disk("lock it", err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		defer f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			by, _ := io.ReadAll(io.LimitReader(f, 20)) // a process number; empty if it has only just been locked
			return &DirError{d.path, fmt.Errorf("it is in use by process %s: stop that node, or choose another directory",
				cmp.Or(strings.TrimSpace(string(by)), "unknown")), 75}
		}
		return d.disk("lock it", err)
	}
	d.lock = f
	err = f.Truncate(0)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err != nil {
		return errors.Join(d.disk("lock it", err), d.close())
	}
	return nil
}

// begin reads the node's identity, or makes one, counts the start and opens the stores.
func (d *dataDir) begin(cfg Config, cluster string) error {
	known, err := d.read()
	switch {
	case err != nil:
		return err
	case known && cfg.ID != "" && cfg.ID != d.ID:
		err = &DirError{d.path, fmt.Errorf("it belongs to node %s, not to %s: leave out the name, or choose another directory", d.ID, cfg.ID), 78}
	case known:
	case d.has("log"):
		err = &DirError{d.path, fmt.Errorf("node.json, which says whose log this is, is missing: put it back, or %s", d.remedy()), 74}
	default:
		if err = d.become(cfg, cluster); err == nil {
			d.Boot = 0 // it has not started yet: there may be no log
			err = d.write()
		}
	}
	if err != nil {
		return err
	}
	if err := d.openSecrets(cfg); err != nil {
		return err
	}
	if d.Boot > 0 && !d.has("log") {
		return &DirError{d.path, fmt.Errorf("log, which the node must not forget, is missing: put it back, or %s", d.remedy()), 74}
	}
	d.store, err = consensus.OpenStore(consensus.StoreConfig{Path: d.file("log"), NoSync: d.noSync, Broken: cfg.Broken, Commit: cfg.Hooks.commit()})
	if errors.Is(err, consensus.ErrDamaged) {
		return &DirError{d.path, fmt.Errorf("%w: %s", err, d.remedy()), 74}
	}
	if err != nil {
		return err
	}
	if err := d.openLetters(); err != nil {
		return err
	}
	if d.Boot == 0 {
		d.Boot = cfg.firstBoot()
	} else {
		d.Boot++
	}
	return d.write()
}

// openLetters opens the dead letters.
func (d *dataDir) openLetters() (err error) {
	d.letters, err = dead.Open(d.file("dead.db"), d.noSync)
	switch {
	case errors.Is(err, dead.ErrNewer):
		return &DirError{d.path, fmt.Errorf("dead.db: %w", err), 78}
	case errors.Is(err, dead.ErrDamaged):
		return &DirError{d.path, fmt.Errorf("dead.db, which holds dead letters: %w: move it away, and they are lost", err), 74}
	case err != nil:
		return d.disk("open dead.db", err)
	}
	return nil
}

// openCallerLetters opens the dead letters of a caller. They outlast the name that its pipeline has in the cluster.
func openCallerLetters(of callerdir.Dir) (*dead.Store, error) {
	d := &dataDir{path: of.Path}
	if err := d.openLetters(); err != nil {
		return nil, err
	}
	d.letters.Alias(of.Pipeline, of.Pass)
	return d.letters, nil
}

// openSecrets finds the secrets that the node has kept. Node.checkSecret refuses the directory of another cluster.
func (d *dataDir) openSecrets(cfg Config) (err error) {
	d.secrets, err = secretrotation.OpenStore(secretrotation.StoreConfig{
		Given: cfg.Secret, File: cfg.SecretFile, Dir: d.path, First: d.Cluster, NoSync: d.noSync,
	})
	if err != nil {
		return &DirError{d.path, err, 74}
	}
	return nil
}

func (d *dataDir) key() ed25519.PrivateKey { return ed25519.NewKeyFromSeed(d.Seed) }

// close closes the stores and unlocks the directory.
func (d *dataDir) close() error {
	var err error
	if d.store != nil {
		err = d.store.Close()
	}
	if d.letters != nil {
		err = errors.Join(err, d.letters.Close())
	}
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return err
}

func (d *dataDir) has(name string) bool {
	_, err := os.Lstat(d.file(name))
	return err == nil
}

func (d *dataDir) file(name string) string { return filepath.Join(d.path, name) }

// disk makes a DirError of an error of the system.
func (d *dataDir) disk(what string, err error) error {
	if errors.Is(err, syscall.ENOTDIR) {
		return &DirError{d.path, errors.New("there is a file of that name: choose another directory"), 78}
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		err = path.Err // DirError names the path
	}
	return &DirError{d.path, fmt.Errorf("%s: %w: a node must be able to write there", what, err), 74}
}

// remedy says what to do about a directory that cannot be read. Its dead letters are still good.
func (d *dataDir) remedy() string {
	return "remove all in " + d.path + " but dead.db, the dead letters, and the node starts anew"
}

// read reads node.json; known is false if there is none.
func (d *dataDir) read() (known bool, err error) {
	f, err := os.Open(d.file("node.json"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, d.disk("read it", err)
	}
	defer f.Close() // only read
	b, err := io.ReadAll(io.LimitReader(f, identityBytesMax))
	if err != nil {
		return false, d.disk("read it", err)
	}
	text, sum, _ := strings.Cut(string(b), "\n")
	var id identity
	if err := json.Unmarshal([]byte(text), &id); err == nil && id.Version > dirVersion {
		return false, &DirError{d.path, fmt.Errorf("it was written by a newer weir: its format is %d, this one reads %d", id.Version, dirVersion), 78}
	}
	if err := json.Unmarshal([]byte(text), &id); err != nil || sum != checksum(text) || len(id.Seed) != ed25519.SeedSize {
		return false, &DirError{d.path, fmt.Errorf("node.json is damaged: %s", d.remedy()), 74}
	}
	d.identity = id
	return true, nil
}

// write replaces node.json. The old file stays until the new one is on the disk.
func (d *dataDir) write() error {
	b, _ := json.Marshal(d.identity) // It has only texts, bytes and numbers.
	if err := atomicfile.Replace(d.file("node.json"), []byte(string(b)+"\n"+checksum(string(b))), !d.noSync); err != nil {
		return d.disk("write it", err)
	}
	return nil
}

// checksum is the second line of node.json.
func checksum(text string) string {
	return fmt.Sprintf("%08x\n", crc32.Checksum([]byte(text), crc32.MakeTable(crc32.Castagnoli)))
}

// watch logs once that the directory was removed while the node runs. The process goes on with its open files, but the next
// start will not find them.
func (d *dataDir) watch(ctx context.Context, log *slog.Logger) {
	for d.path != "" && wait.Sleep(ctx, dirLook) == nil {
		ours, err := d.lock.Stat()
		there, gone := os.Stat(d.file("lock"))
		if err == nil && (errors.Is(gone, fs.ErrNotExist) || gone == nil && !os.SameFile(ours, there)) {
			log.Error("the data dir was removed or replaced: drain this node and start it again, or its next start is that of a new node", "dir", d.path)
			return
		}
	}
}
