package remember

// A response above responsecache.MaxResponseBytes fits neither into one entry of the cache nor into memory. It is stored as
// several entries:
//
//  1. Its outputs are encoded with callee.WriteOutput, and split into chunks. Each is stored under a hash of its content.
//  2. The list of those keys is stored last, as the response of the line.
//
// The chunks are ordinary entries of the same role version, so whatever copies, expires or forgets its responses covers them.
// A lookup loads all chunks before it emits anything. If one is missing, as when it has just expired, the line is a miss.
// Chunks that no list names, after a kill or a replaced response, stay until they expire or are forgotten.

import (
	"bytes"
	"context"
	"crypto/sha512"
	"errors"
	"io"

	"weir/internal/responsecache"
	"weir/internal/worker/callee"
	"weir/stream"
)

const (
	// chunkBytes is large enough that the sync for each chunk matters little.
	chunkBytes = 4 << 20
	// chunkListMarker precedes the keys of a chunk list. No result of callee.EncodeOutputs starts with it.
	chunkListMarker = 0x40
	keyBytes        = len(responsecache.Key{})
)

var errChunkMissing = errors.New("a chunk of the stored response is missing")

func isChunkList(stored []byte) bool {
	return len(stored)%keyBytes == 1 && stored[0] == chunkListMarker
}

// storeChunks stores the outputs of l, and returns their chunk list.
func storeChunks(ctx context.Context, l *lineRequest) ([]byte, error) {
	w := &chunkWriter{ctx: ctx, cache: l.version.Cache, list: []byte{chunkListMarker}}
	if err := l.ForEach(func(out stream.Out) error { return callee.WriteOutput(w, out, &l.record) }); err != nil {
		return nil, err
	}
	if err := w.flush(); err != nil {
		return nil, err
	}
	return w.list, nil
}

// loadChunks sets the outputs of l to those that a chunk list names. After an error, they are unchanged.
func (h *Handler) loadChunks(ctx context.Context, l *lineRequest, list []byte) error {
	loaded := h.NewBuffer()
	for out, err := range callee.ReadOutputs(&chunkReader{ctx: ctx, cache: l.version.Cache, keys: list[1:]}, &l.record) {
		if err == nil {
			err = loaded.Emit(ctx, out)
		}
		if err != nil {
			loaded.SetOutputs(nil)
			return err
		}
	}
	l.SetOutputs(nil)
	loaded.Err, loaded.StderrCollector = l.Err, l.StderrCollector
	l.Buffer = loaded
	return nil
}

// chunkWriter is an io.Writer that stores chunks.
type chunkWriter struct {
	ctx   context.Context
	cache responsecache.Memory
	chunk []byte // not stored yet
	list  []byte // the chunk list so far
}

func (w *chunkWriter) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if len(w.chunk) == chunkBytes {
			if err := w.flush(); err != nil {
				return written, err
			}
		}
		n := min(len(p)-written, chunkBytes-len(w.chunk))
		w.chunk = append(w.chunk, p[written:written+n]...)
		written += n
	}
	return written, nil
}

// flush stores the current chunk. It overwrites an equal one, which would otherwise expire long before the new list.
func (w *chunkWriter) flush() (err error) {
	sum := sha512.Sum512_256(w.chunk) // Lines use another hash, so no input can have the key of a chunk.
	key := responsecache.Key(sum[:])
	var found bool
	if replacer, ok := w.cache.(responsecache.Replacer); ok {
		_, found, err = replacer.RecallOther(w.ctx, key, w.chunk)
	} else {
		_, found, err = w.cache.Recall(w.ctx, key)
	}
	if err == nil && !found {
		_, err = w.cache.Store(w.ctx, key, w.chunk)
	}
	w.list, w.chunk = append(w.list, key[:]...), make([]byte, 0, chunkBytes) // The cache may retain the old chunk.
	return err
}

// chunkReader is an io.Reader for the content of chunks.
type chunkReader struct {
	ctx   context.Context
	cache responsecache.Memory
	keys  []byte // of the chunks that are not loaded yet
	chunk bytes.Reader
}

func (r *chunkReader) Read(p []byte) (int, error) {
	for r.chunk.Len() == 0 {
		if len(r.keys) == 0 {
			return 0, io.EOF
		}
		key := responsecache.Key(r.keys)
		chunk, found, err := r.cache.Recall(r.ctx, key)
		if err != nil {
			return 0, err
		}
		if !found {
			r.cache.Release(key)
			return 0, errChunkMissing
		}
		r.keys = r.keys[keyBytes:]
		r.chunk.Reset(chunk)
	}
	return r.chunk.Read(p)
}
