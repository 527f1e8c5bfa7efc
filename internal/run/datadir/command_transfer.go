package datadir

// Positions pass from one subcommand to another through the caller's directory, which needs no Raft log:
//
//  1. The claims and opened files of the earlier nodes are written to the caller's positions file.
//  2. Their read histories and dead letters move there too, and the nodes are deleted. A run on a cluster stops here.
//  3. Each new node of a tap or sink gets its share. It proposes its positions file to its log when it starts.
//  4. The caller's directory is deleted.
//
// While the caller's positions file exists, it overrides all nodes. After a crash, any subcommand can thus restart at step 2.

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/cluster/callerdir"
	"weir/internal/cluster/positionfile"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
)

// roleStateDirs lists the directories of a node in which taps and sinks keep their files, under PIPELINE/ROLE.
var roleStateDirs = []string{"ledgers", "postgres", "output-names"}

// TransferPositions gives the positions and dead letters of another subcommand's nodes to the nodes of this run. The
// directory must be locked, and there must be no CommandChangeObstacle.
func (d *Dir) TransferPositions(nodes []plan.LocalNode) error {
	if _, changed := d.otherTarget(); !changed {
		return nil
	}
	earlier := slices.DeleteFunc(d.NodeIDs(), func(id string) bool { return id == callerdir.NodeName })
	if i := slices.IndexFunc(earlier, func(id string) bool { return isLocked(filepath.Join(d.Path, id, "lock")) }); i >= 0 {
		return exitcode.Errorf(exitcode.Busy, "node %s still runs in data directory %s: stop it first", earlier[i], d.Path)
	}
	positions, err := d.collectInCaller(earlier)
	if err == nil && d.plan.RunMode().Place != plan.RemoteCluster {
		err = d.distributeFromCaller(positions, nodes)
	}
	if err != nil {
		return exitcode.Errorf(exitcode.Disk, "cannot transfer the positions in data directory %q: %w", d.Path, err)
	}
	return nil
}

// collectInCaller performs steps 1 and 2.
func (d *Dir) collectInCaller(nodes []string) (positionfile.Positions, error) {
	positions, err := d.storedPositions()
	if err == nil {
		err = d.writePositions(plan.LocalNode{ID: callerdir.NodeName}, positions)
	}
	if err == nil {
		err = d.dropRetiredLetters(nodes)
	}
	for _, id := range nodes {
		if err == nil {
			err = d.dissolveNode(id, callerdir.NodeName)
		}
	}
	if err != nil {
		return positions, err
	}
	return positions, removeMatching(d.Path, []string{storesFile, limitBlocksFile})
}

// distributeFromCaller performs steps 3 and 4.
func (d *Dir) distributeFromCaller(positions positionfile.Positions, nodes []plan.LocalNode) error {
	for i, n := range nodes {
		if kind := d.plan.Kind(n.Role); i > 0 && kind != plan.KindTap && kind != plan.KindSink {
			continue
		}
		if err := d.writePositions(n, positions); err != nil {
			return err
		}
		if err := d.moveRoleState(callerdir.NodeName, n.ID, cmp.Or(n.Role, "*")); err != nil {
			return err
		}
	}
	return d.dissolveNode(callerdir.NodeName, nodes[0].ID)
}

// storedPositions returns the positions that the earlier runs have left, whichever subcommand they had.
func (d *Dir) storedPositions() (positionfile.Positions, error) {
	all, err := positionfile.Read(d.positionsPath(callerdir.NodeName))
	if err != nil || all.Version > 0 {
		return all, err
	}
	logged, _ := d.newestClusterState().Pipeline(d.plan.Pipeline().Name)
	all.Claims, all.Opened = logged.Claims, logged.Opened
	for _, id := range d.NodeIDs() {
		// A node still has a positions file if it has not got as far as proposing it.
		pending, err := positionfile.Read(d.positionsPath(id))
		if err != nil {
			return all, err
		}
		if pending.Version == 0 && id != callerdir.NodeName && !d.hasReadableLog(id) {
			return all, reasoncode.Errorf(reasoncode.NeedsFromStart,
				"the log of node %s is unreadable: put it back, or start over with --from-start", id)
		}
		all.Claims = append(slices.DeleteFunc(all.Claims, func(c state.Claim) bool {
			return slices.ContainsFunc(pending.Claims, func(p state.Claim) bool { return p.Role == c.Role })
		}), pending.Claims...)
		all.Opened = append(all.Opened, slices.DeleteFunc(pending.Opened, func(o state.Opening) bool { return slices.Contains(all.Opened, o) })...)
	}
	return all, nil
}

func (d *Dir) positionsPath(node string) string {
	return callerdir.Dir{Path: filepath.Join(d.Path, node), Pipeline: d.plan.Pipeline().Name}.PositionsFile()
}

// writePositions writes the positions file of a node, with the claims of its role, or with all if it has no single role.
func (d *Dir) writePositions(n plan.LocalNode, all positionfile.Positions) error {
	own := positionfile.Positions{Opened: all.Opened}
	for _, c := range all.Claims {
		if _, localName, _ := strings.Cut(c.Partition, ":"); !c.Shared {
			c.Partition = n.ID + ":" + localName
		}
		if n.Role == "" || n.Role == c.Role {
			own.Claims = append(own.Claims, c)
		}
	}
	path := d.positionsPath(n.ID)
	return d.createDurably(path, func() error { return atomicfile.Replace(path, own.Encode(), true) })
}

// moveRoleState moves the files of the roles that match rolePattern from one node to another.
func (d *Dir) moveRoleState(from, to, rolePattern string) error {
	for _, dir := range roleStateDirs {
		dir = filepath.Join(dir, d.plan.Pipeline().Name)
		for _, source := range glob.FindIn(filepath.Join(d.Path, from, dir), rolePattern) {
			target := filepath.Join(d.Path, to, dir, filepath.Base(source))
			if err := d.createDurably(target, func() error { return os.Rename(source, target) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// createDurably makes the directories between d.Path and path, calls create, and syncs them.
func (d *Dir) createDurably(path string, create func() error) error {
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = create()
	}
	for err == nil && path != filepath.Clean(d.Path) {
		path = filepath.Dir(path)
		err = atomicfile.SyncDir(path)
	}
	return err
}

// dissolveNode moves the roles' files and the dead letters of a node to its successor, and deletes its other files.
func (d *Dir) dissolveNode(id, successor string) error {
	if err := errors.Join(d.moveRoleState(id, successor, "*"), d.moveDeadLetters(id, successor)); err != nil {
		return err
	}
	dir := filepath.Join(d.Path, id)
	err := removeMatching(dir, slices.Concat([]string{deadLettersFile}, nodeFilesToDelete, []string{"lock"}))
	_ = os.Remove(dir) // fails if it has files of the user
	return err
}

func (d *Dir) moveDeadLetters(from, to string) error {
	letters, err := openDeadLetterFiles([]string{filepath.Join(d.Path, from, deadLettersFile), filepath.Join(d.Path, to, deadLettersFile)})
	if err != nil {
		return err
	}
	defer letters.Close()
	return letters.MoveFromRemovedNodes("", func(node string) bool { return node == to })
}

// dropRetiredLetters deletes the copies of dead letters that another node has replayed or dropped. Only that node knows it,
// so they would come back once it is dissolved.
func (d *Dir) dropRetiredLetters(nodes []string) error {
	var paths []string
	for _, id := range nodes {
		paths = append(paths, filepath.Join(d.Path, id, deadLettersFile))
	}
	letters, err := openDeadLetterFiles(paths)
	if err != nil {
		return err
	}
	defer letters.Close()
	live, err := letters.IDs(dead.Filter{Parts: true})
	for i := 0; i < len(letters.stores) && err == nil; i++ {
		var retired []string
		err = letters.stores[i].Each(dead.Filter{Parts: true}, func(l dead.Letter) {
			if _, isLive := live[l.ID]; !isLive {
				retired = append(retired, l.ID)
			}
		})
		if err == nil && len(retired) > 0 {
			_, err = letters.stores[i].Drop(retired...)
		}
	}
	return err
}
