package assemble

import (
	"crypto/sha256"
	"fmt"
	"os/exec"
	"sync/atomic"
	"time"

	"weir/internal/plan"
	"weir/internal/worker/workerconfig"
	"weir/topology"
)

// minRehashInterval limits how often a role that starts a process for each record hashes its files.
const minRehashInterval = 5 * time.Second

// CodeHash returns the short hash by which weir status shows a version of a role's code.
func CodeHash(definition, files string) string {
	sum := sha256.Sum256([]byte(definition + "\n" + files))
	return fmt.Sprintf("%x", sum[:4])
}

// trackCodeVersion keeps b.codeVersion up to date for a program of a long-running node. The node's own files may be edited at
// any time, and take effect when a process starts, so they are hashed again then.
func (b *roleBuilder) trackCodeVersion(cfg *workerconfig.Config) {
	if !b.followsProjectEdits || b.plan.RunMode().Place != plan.LongRunning {
		return
	}
	f, next := b.plan.File(), cfg.BeforeStart
	rehash := func() { b.codeVersion.Store(new(CodeHash(f.ProgramHash(b.name), fmt.Sprint(f.FileDigests(b.name))))) }
	rehash()
	var hashedAtMS atomic.Int64
	cfg.BeforeStart = func(cmd *exec.Cmd) error {
		if f.Roles[b.name].Mode != topology.KindEach || time.Since(time.UnixMilli(hashedAtMS.Load())) >= minRehashInterval {
			hashedAtMS.Store(time.Now().UnixMilli())
			rehash()
		}
		if next == nil {
			return nil
		}
		return next(cmd)
	}
}
