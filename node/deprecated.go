package node

import (
	"context"
	"log/slog"
	"strings"

	"weir/node/admin"
	"weir/node/api"
	"weir/node/links"
	"weir/node/runner"
)

// Run creates a node and runs it.
//
// Deprecated: Use [New] and [Node.Run].
func Run(ctx context.Context, cfg Config) error {
	n, err := New(cfg)
	if err != nil {
		return err
	}
	return n.Run(ctx)
}

// Logbook is a buffer of the most recent log lines, which `weir logs` reads.
//
// Deprecated: Use [admin.Logbook].
type Logbook = admin.Logbook

// NewLogbook returns a Logbook that also forwards every line to next.
//
// Deprecated: Use [admin.NewLogbook].
func NewLogbook(next slog.Handler) *Logbook { return admin.NewLogbook(next) }

// TwinError reports a duplicate node ID: another node has, or had, the same ID as this one.
//
// Deprecated: Use [DuplicateError].
type TwinError = DuplicateError

// BugDeaf is a planted bug that the simulator must find: a node exchanges no heartbeats, and so never notices a dead peer.
//
// Deprecated: Use [links.BugDeaf].
const BugDeaf = links.BugDeaf

// BugEpochGen is a planted bug that the simulator must find: a source uses the pipeline's version as its generation,
// instead of a new number. Different records can then get the same ID.
//
// Deprecated: Use [runner.BugEpochGen].
const BugEpochGen = runner.BugEpochGen

// DeadList lists the cluster's dead letters that match filter, newest first.
//
// Deprecated: Use [api.Do] with GET /v1/dead.
func (n *Node) DeadList(ctx context.Context, filter api.Pick) (api.Letters, error) {
	return n.deadLetters.List(ctx, filter)
}

// DeadShow returns one dead letter with its body.
//
// Deprecated: Use [api.Do] with GET /v1/dead/{letter}.
func (n *Node) DeadShow(ctx context.Context, filter api.Pick) (api.Letter, error) {
	return n.deadLetters.Show(ctx, filter)
}

// DeadDrop permanently deletes the dead letters that match filter.
//
// Deprecated: Use [api.Do] with DELETE /v1/dead.
func (n *Node) DeadDrop(ctx context.Context, filter api.Pick) (api.Dropped, error) {
	return n.deadLetters.Drop(ctx, filter)
}

// Writable reports whether the role, named as pipeline/role, could emit a small record now, without waiting for
// downstream roles.
//
// Deprecated: To detect backpressure, read BlockedSeconds of [api.Role] in the cluster's status.
func (n *Node) Writable(role string) bool {
	pipeline, name, _ := strings.Cut(role, "/")
	return n.runner.Writable(runner.Key{Pipeline: pipeline, Role: name})
}
