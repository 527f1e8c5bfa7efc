package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// numberByID returns the number of a record's job by the ID of its root; 0: it is of none. The tap makes one root for each number. A merge
// that got nothing from any branch has no headers, but this ID.
func numberByID(p consensus.Pipeline, id stream.ID) uint64 {
	for _, r := range p.Whole().Roles {
		if r.Jobs == nil || id.Source != stream.SourceID(p.Name, r.Name, partition) {
			continue
		}
		if c, known := p.Claim(r.Name, partition); known && c.Gen != id.Gen && p.Jobs.Base() > 0 {
			return p.Jobs.Base() // the record is of an earlier series, and no job has this number
		}
		return p.Jobs.Base() + id.Seq + 1
	}
	return 0
}

// Failed returns a function that keeps dead letters as next does, and notes the failure of their jobs. Without next, or without a node
// that has a disk, the failure is all that is kept. Nothing is kept of a job that has ended.
func Failed(log Log, node string, next func(context.Context, stream.Letter) error) func(context.Context, stream.Letter) error {
	return func(ctx context.Context, l stream.Letter) error {
		p, _ := log.State().Pipeline(l.Pipeline)
		number := cmp.Or(NumberOf(&l.Record), numberByID(p, l.Record.ID))
		if number == 0 && next == nil {
			return fmt.Errorf("%s, and nobody keeps dead letters", l.Reason)
		}
		if over(p.Jobs, number) {
			return nil
		}
		if number > 0 {
			f := consensus.JobFailure{Role: l.Role, Node: node, Attempts: l.Record.Attempt, Reason: cut(l.Reason), Stderr: cut(l.Stderr)}
			if err := tell(ctx, log, l.Pipeline, []consensus.News{{Number: number, Failure: &f, Steps: stepsOf(&l.Record)}}); err != nil {
				return err
			}
		}
		if next == nil || number > 0 && !slices.ContainsFunc(log.State().Roster, func(n topology.Node) bool { return n.Disk }) {
			return nil
		}
		return next(ctx, l)
	}
}

// cut returns the end of a text, which says most.
func cut(text string) string { return text[max(0, len(text)-reasonMax):] }

// reasonMax is how many bytes of a reason the log keeps, and of what a program wrote to stderr.
const reasonMax = 2 << 10
