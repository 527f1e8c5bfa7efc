package largefile

// A role whose files go only to sinks that can have them uploaded keeps even the small ones, in memory, and sends references.

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/record/fileref"
	"weir/stream"
)

const (
	// heldBytesTarget is the amount of held outputs at which a role starts no further call until some are acked.
	heldBytesTarget = 64 << 20
	// maxHeldBytes leaves space for the outputs of the calls that are running by then. Beyond it, outputs travel in their records.
	maxHeldBytes = 4 * heldBytesTarget
)

// heldOutput is the content of one or more small outputs that await their acks.
type heldOutput struct {
	content []byte
	count   int
}

// HoldOutput serves a copy of content until release is called, and returns its reference. release is nil if the role holds too
// much already. HoldOutput does not block.
func (s *Scope) HoldOutput(content []byte) (ref fileref.Ref, release func()) {
	service, size := s.service, int64(len(content))
	if s.heldBytes.Load()+size > maxHeldBytes {
		return ref, nil
	}
	s.heldBytes.Add(size)
	ref, content = service.newRef(fileref.Output, size, formatDigest(xxh3.Hash128(content)), "held"), bytes.Clone(content)
	service.mu.Lock()
	defer service.mu.Unlock()
	if service.held[s] == nil {
		service.held[s] = make(map[string]heldOutput)
	}
	outputs, digest := service.held[s], ref.Digest
	outputs[digest] = heldOutput{content, outputs[digest].count + 1}
	return ref, sync.OnceFunc(func() {
		s.heldBytes.Add(-size)
		service.mu.Lock()
		defer service.mu.Unlock()
		if held := outputs[digest]; held.count > 1 {
			outputs[digest] = heldOutput{held.content, held.count - 1}
		} else {
			delete(outputs, digest)
		}
	})
}

// AwaitHeldOutputs blocks while the role holds heldBytesTarget or more. Like AwaitBacklog, it fails if the role halts.
func (s *Scope) AwaitHeldOutputs(ctx context.Context) error {
	for startedAt := time.Now(); s.heldBytes.Load() >= heldBytesTarget && time.Since(startedAt) < maxBacklogWait; {
		if err := stream.Sleep(ctx, minRetryDelay); err != nil {
			return err
		}
	}
	return nil
}

// heldContent returns any held output with the given digest.
func (s *Service) heldContent(digest string) ([]byte, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, outputs := range s.held {
		if held, ok := outputs[digest]; ok {
			return held.content, true
		}
	}
	return nil, false
}
