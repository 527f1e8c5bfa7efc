package read

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/stream"
)

// firstListTimeout is how long Partitions waits for a listing.
const firstListTimeout = 3 * time.Second

// NewObjectsTap returns a tap that reads the objects of a store that match the glob patterns.
//
// cfg.Shared means that the nodes of the role divide the input among themselves. The objects are then hashed into up to
// 64 partitions. The code calls these hash buckets, which have nothing to do with the store's buckets. A large object that
// is neither compressed nor CSV is split into byte ranges, which go to different partitions. Without cfg.Shared, the objects
// form one partition of this node, and are read in the order in which the patterns would list local files.
//
// With cfg.Watch, the tap keeps listing the store, and reads a new object as soon as it is listed, since objects only
// appear when they are complete.
func NewObjectsTap(store filelist.Store, patterns []string, cfg text.Config) (stream.Tap, error) {
	tap, err := NewGlobTap(patterns, cfg)
	if err != nil {
		return nil, err
	}
	t := tap.(*filesTap)
	t.Objects = filelist.NewObjectSource(store, cfg, minRangeBytes)
	return objectsTap{incrementalTap{filesTap: t}}, nil
}

// NewOrderedObjectsTap is NewObjectsTap with a single partition even if cfg.Shared is set. One node at a time reads it,
// and another can take over.
func NewOrderedObjectsTap(store filelist.Store, patterns []string, cfg text.Config) (stream.Tap, error) {
	t, err := NewObjectsTap(store, patterns, cfg)
	if err == nil {
		t.(objectsTap).Objects.SetSinglePartition(true)
	}
	return t, err
}

// objectsTap reads objects with the code for local files: the embedded incrementalTap, which reads the files that the
// read history does not cover. Listing a store needs a context and may block, so each method first refreshes the cached
// listing, and then delegates to the embedded tap, which uses that listing.
type objectsTap struct{ incrementalTap }

// Conform makes the tap divide its input as the role has done so far: into one partition, or into 64. Stored positions are
// valid only for that division. knownPartitions are the role's partitions in the Raft log. The names of hash buckets end in
// "#" and a number. Conform is one of the optional methods in connector.TapCapabilities.
func (t objectsTap) Conform(knownPartitions []string) {
	switch {
	case slices.Contains(knownPartitions, t.Partition):
		t.Objects.SetSinglePartition(true)
	case slices.ContainsFunc(knownPartitions, func(name string) bool { return strings.HasPrefix(name, t.Partition+"#") }):
		t.Objects.SetSinglePartition(false)
	}
}

// Partitions implements stream.Tap. If the listing takes too long, it returns all 64 possible partitions instead of
// waiting. weir reports a tap's status by partition, so the user can then see that the tap is waiting for its store.
func (t objectsTap) Partitions(ctx context.Context) (names []string, err error) {
	if t.IsPartitioned() {
		listCtx, cancel := context.WithTimeout(ctx, firstListTimeout)
		defer cancel()
		t.Objects.UnpinVersions() // A new run starts.
		err = t.RefreshObjects(listCtx, true)
	}
	if err == nil {
		return t.incrementalTap.Partitions(ctx)
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	for i := range filelist.MaxBuckets {
		names = append(names, fmt.Sprintf("%s#%d", t.Partition, i))
	}
	return names, nil
}

func (t objectsTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	// A read history without a position means that a new generation starts. It may belong to a second run that another node
	// has started long after this node's listing, so the pinned versions may be out of date.
	if len(position) == 0 && len(t.history) > 0 {
		t.Objects.UnpinVersions()
	}
	if err := t.RefreshObjects(ctx, true); err != nil {
		return nil, err
	}
	return t.incrementalTap.Open(ctx, partition, position)
}

// Again reopens the partition at its start. first is the position that its first record had in an earlier read, by
// which the tap detects that the input was replaced since. It implements stream.Comparer.
func (t objectsTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	if err := t.RefreshObjects(ctx, true); err != nil {
		return nil, err
	}
	return t.incrementalTap.Again(ctx, partition, first)
}

// SkipHistory returns a tap that skips what the read history covers. It implements stream.RereadTap.
func (t objectsTap) SkipHistory(history []byte) stream.Tap {
	return objectsTap{incrementalTap{t.filesTap, history}}
}

// Unread reports whether the partition may have objects that the read history does not cover. It implements
// stream.RereadTap.
func (t objectsTap) Unread(ctx context.Context, partition string, history []byte) (bool, error) {
	if err := t.RefreshObjects(ctx, false); err != nil {
		return false, err
	}
	return t.incrementalTap.Unread(ctx, partition, history)
}

// ReadHistory returns the read history extended by everything before position. It implements stream.RereadTap.
func (t objectsTap) ReadHistory(ctx context.Context, partition string, history []byte, position stream.Position) ([]byte, error) {
	if err := t.RefreshObjects(ctx, true); err != nil {
		return nil, err
	}
	return t.incrementalTap.ReadHistory(ctx, partition, history, position)
}

// Waits returns why the tap is waiting for its store, or "" if it is not.
func (t objectsTap) Waits() string {
	if err := t.Objects.Store.Away(); err != nil {
		return err.Error()
	}
	return ""
}

// Lag implements stream.LagTap. It fails rather than wait for an unavailable store.
func (t objectsTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	// Away returns an error while the store is unavailable.
	err := t.Objects.Store.Away()
	// Listings are numbered from 1, so 0 means that there has been none yet.
	if last, _ := t.Listing(false); err == nil && (t.Config.Watch || last.Seq == 0) {
		err = t.RefreshObjects(ctx, false)
	}
	if err != nil {
		return stream.Lag{}, err
	}
	return t.incrementalTap.Lag(ctx, partition, acked)
}

// objectReader is the reader of a pass over objects. It passes each call's context to the view, and closes the view.
type objectReader struct{ passReader }

func (r objectReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	r.storeView.Context, r.storeView.OnlyRefers = ctx, r.tap.sendsRefs(ctx)
	defer func() { r.storeView.OnlyRefers = false }()
	return r.Reader.Next(ctx)
}

func (r objectReader) Close() error {
	r.storeView.Close()
	return r.Reader.Close()
}

// ReadHistory returns the updated read history. It implements stream.HistoryReader.
//
// At the end of a pass, it fails if the pass has read a range of an object that has been replaced since. Each range is a
// partition, and a node that started after the replacement reads its ranges from the new version. It leaves this range
// alone, since it is being read here. Finishing it with the old version would therefore mix the two in the output.
func (r objectReader) ReadHistory(ctx context.Context, position stream.Position, done bool) ([]byte, error) {
	if done && !r.tap.Config.Watch {
		for _, f := range r.candidates { // the objects that the read history did not cover when the pass started
			if err := r.storeView.CheckNotReplaced(ctx, f.Object); err != nil {
				return nil, err
			}
		}
	}
	return r.pass.ReadHistory(ctx, position, done)
}

// newObjectView returns the view of files, or nil if the tap reads local files.
func (t *filesTap) newObjectView(files []filelist.File) *inputfile.ObjectView {
	return inputfile.NewObjectView(t.Lister, files)
}

// prefetchAfter starts to open the objects of the tasks that follow the one with the given index.
func (p *pass) prefetchAfter(task int) {
	next := p.tasks[task+1:]
	p.storeView.StartPrefetches(len(next), func(i int) filelist.File { return next[i].File })
}
