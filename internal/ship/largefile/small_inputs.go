package largefile

// On a cluster, a tap sends a reference even for an object that would fit into a record. Handlers never see such a reference:
// their inlet announces it when it arrives, and calls them through HandleLoaded, which puts the content in its place. Batches,
// the response cache and work stealing thus work as they do for a record with a body.

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"maps"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/stream"
	"weir/topology"
)

const (
	// maxLoadsAhead and maxBytesAhead limit the objects that a role has begun to load, and no call has taken yet.
	maxLoadsAhead = 64
	maxBytesAhead = 64 << 20
	// maxAnnounced limits the objects that wait for their turn to be loaded ahead. It is the most credit on a LAN.
	maxAnnounced = 4096
	// loadLifetime is how long a loaded object waits for its call. Its record may have gone to another node.
	loadLifetime = 2 * time.Minute
	// maxBytesInCalls limits the loaded objects in the calls of a role, which the window of no link counts.
	maxBytesInCalls = 256 << 20
)

// A SmallInputs loads the objects of one role that fit into a record. Its methods may be called concurrently.
type SmallInputs struct {
	scope     *Scope
	ctx       context.Context // of the role
	recordMax int64
	downloads chan struct{}       // semaphore of maxConcurrentDownloads
	inCalls   *semaphore.Weighted // counts toward maxBytesInCalls

	mu         sync.Mutex
	loads      map[string]*objectLoad // those that no call has taken, by prefetchKey
	announced  []*objectLoad          // those that have not begun, oldest first
	loadsAhead int
	bytesAhead int64
}

// objectLoad is an object that is loaded ahead of its call. content and err are valid once done is closed.
type objectLoad struct {
	request *request
	key     string
	expiry  *time.Timer // nil until the load has begun
	done    chan struct{}
	content []byte
	err     error
}

// NewSmallInputs returns the loader of the scope's role, whose context is ctx.
func (s *Scope) NewSmallInputs(ctx context.Context, recordMax int) *SmallInputs {
	return &SmallInputs{scope: s, ctx: ctx, recordMax: int64(recordMax), loads: make(map[string]*objectLoad),
		downloads: make(chan struct{}, maxConcurrentDownloads), inCalls: semaphore.NewWeighted(maxBytesInCalls)}
}

// SizeOf returns the size of the object to which a record refers. isSmall is false unless HandleLoaded would load it.
func (in *SmallInputs) SizeOf(header map[string]string) (size int64, isSmall bool) {
	ref, _ := fileref.Of(header)
	return ref.Size, ref.Kind == fileref.Object && ref.Size <= in.recordMax
}

// Announce says that a call will soon need an object. It does not block.
func (in *SmallInputs) Announce(header map[string]string) {
	l := &objectLoad{request: in.scope.newRequest(header), key: prefetchKey(header), done: make(chan struct{})}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.loads[l.key] == nil && len(in.announced) < maxAnnounced {
		in.loads[l.key], in.announced = l, append(in.announced, l)
		in.beginLoads()
	}
}

// beginLoads begins as many announced loads as the limits allow. The caller must hold in.mu.
func (in *SmallInputs) beginLoads() {
	for ; len(in.announced) > 0 && in.loadsAhead < maxLoadsAhead && in.bytesAhead < maxBytesAhead; in.announced = in.announced[1:] {
		l := in.announced[0]
		if in.loads[l.key] != l { // A call has needed the object before its turn.
			continue
		}
		in.loadsAhead, in.bytesAhead = in.loadsAhead+1, in.bytesAhead+l.request.ref.Size
		l.expiry = time.AfterFunc(loadLifetime, func() { in.take(l.key) })
		in.scope.goBackground(func() { // exits at the latest with the role
			defer close(l.done)
			l.content, l.err = in.download(in.ctx, l.request)
		})
	}
}

// take removes the load of an object, and returns it if it has begun.
func (in *SmallInputs) take(key string) *objectLoad {
	in.mu.Lock()
	defer in.mu.Unlock()
	l := in.loads[key]
	if delete(in.loads, key); l == nil || l.expiry == nil {
		return nil
	}
	l.expiry.Stop()
	in.loadsAhead, in.bytesAhead = in.loadsAhead-1, in.bytesAhead-l.request.ref.Size
	if in.ctx.Err() == nil {
		in.beginLoads()
	}
	return l
}

// HandleLoaded calls h with a batch in which the small objects have their content. It nacks those that cannot be read, and returns
// how long the batch has waited for the store.
func (in *SmallInputs) HandleLoaded(ctx context.Context, b *stream.Batch, h stream.Handler) (waited time.Duration, _ error) {
	var totalBytes int64
	var small []int
	for i := range b.Records {
		if size, isSmall := in.SizeOf(b.Records[i].Header); isSmall {
			totalBytes, small = totalBytes+size, append(small, i)
		}
	}
	if small == nil {
		return 0, h.Handle(ctx, b)
	}
	totalBytes = min(totalBytes, maxBytesInCalls)
	if err := in.inCalls.Acquire(ctx, totalBytes); err != nil {
		return 0, context.Cause(ctx)
	}
	defer in.inCalls.Release(totalBytes)
	startedAt, contents, errs := time.Now(), make([][]byte, b.Len()), make([]error, b.Len())
	var loads sync.WaitGroup
	for _, i := range small {
		loads.Go(func() { contents[i], errs[i] = in.load(ctx, b.Records[i].Header) })
	}
	loads.Wait()
	return time.Since(startedAt), HandleConverted(ctx, b, h.Handle, func(i int, r *stream.Record) error {
		if _, isSmall := in.SizeOf(r.Header); isSmall {
			r.Body, r.Header = contents[i], maps.Clone(r.Header)
			delete(r.Header, fileref.Header)
		}
		return errs[i]
	})
}

func (in *SmallInputs) load(ctx context.Context, header map[string]string) ([]byte, error) {
	if l := in.take(prefetchKey(header)); l != nil {
		if err := wait.For(ctx, l.done); err != nil {
			return nil, err
		}
		if l.err == nil || stream.IsPoison(l.err) { // Any other error may be long over.
			return l.content, l.err
		}
	}
	return in.download(ctx, in.scope.newRequest(header))
}

// download gets an object from the store, or else from the tap's node. Errors are those of Scope.CopyTo.
func (in *SmallInputs) download(ctx context.Context, r *request) ([]byte, error) {
	if err := wait.Acquire(ctx, in.downloads); err != nil {
		return nil, err
	}
	defer func() { <-in.downloads }()
	content := bytes.NewBuffer(make([]byte, 0, r.ref.Size))
	r.node = topology.NodeID(r.ref.Owner)
	isOwnerKnown := r.isOwnerInRoster()
	if isOwnerKnown && r.downloadDirectly(ctx, r.newDownloadWriter(content)) {
		return content.Bytes(), nil
	}
	if _, err := r.locate(ctx); err != nil {
		return nil, err
	}
	// Records can arrive before this node has the tap's node in its roster, and that node may have been busy.
	if content.Reset(); (!isOwnerKnown || r.grantErr != nil) && r.downloadDirectly(ctx, r.newDownloadWriter(content)) {
		return content.Bytes(), nil
	}
	key := r.fileKey
	key.MaxBytes = in.recordMax
	content.Reset()
	err := r.cfg.Store.StreamFile(ctx, r.node, key.encode(), 0, content)
	switch loaded := content.Bytes(); {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case err != nil:
		return nil, r.classify(err)
	case len(loaded) < sizeBytes || binary.BigEndian.Uint64(loaded) != uint64(len(loaded)-sizeBytes):
		return nil, r.classify(io.ErrUnexpectedEOF)
	default:
		return loaded[sizeBytes:], nil
	}
}

// sizeBytes is the length of the size that precedes a loaded object, which may differ from the size in its reference.
const sizeBytes = 8

// loadForPeer responds to a request with MaxBytes.
func loadForPeer(ctx context.Context, inputs Inputs, key fileKey) (io.ReadCloser, error) {
	content, err := inputs.LoadObject(ctx, string(key.Path), key.MaxBytes)
	size := binary.BigEndian.AppendUint64(nil, uint64(len(content)))
	return io.NopCloser(io.MultiReader(bytes.NewReader(size), bytes.NewReader(content))), err
}
