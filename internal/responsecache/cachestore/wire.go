package cachestore

import (
	"encoding/binary"
	"errors"
	"io"
	"sync"
	"time"

	"weir/internal/base/varint"
	"weir/internal/base/wait"
	"weir/internal/responsecache"
)

// A stream begins with the caller's wireVersion and the number of a store. Then both ends send messages, each after its length in 4 bytes.

const (
	wireVersion = 1
	// messageBytesMax leaves room for a key and a name beside the largest answer.
	messageBytesMax = responsecache.MaxResponseBytes + 4<<10
)

// op says what a message is.
type op uint64

const (
	opRecall  op = iota + 1 // The reply has the answer to key, or the caller holds key.
	opStore                 // value is the answer to key. The reply has an earlier one, if there is one.
	opRelease               // The hold on key ends. Nobody waits for a reply.
	opForget                // The answers of role go, and those of the deciders in value.
	opFind                  // The reply has the pieces whose keys begin with key.
	opAdd                   // value is the piece of key.
	opDrop                  // The pieces from key up to value go.
	opFound                 // This reply has a value.
	opNone                  // This reply has none.
	opEnd
)

// remembers reports whether a request needs the remembered answers.
func (o op) remembers() bool { return o == opRecall || o == opStore || o == opForget }

// creates reports whether a request needs a store even if there is none yet.
func (o op) creates() bool { return o == opRecall || o == opStore || o == opAdd }

// message is a request, or the reply to the request with the same id. Replies come in any order.
type message struct {
	op     op
	id     uint64
	maxAge time.Duration // 0 means that answers never expire.
	role   string        // It includes the pipeline, where a store has several.
	key    []byte
	value  []byte
}

var errMessage = errors.New("a message about answers is malformed")

func (m message) append(b []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = binary.AppendUvarint(b, uint64(m.op))
	b = binary.AppendUvarint(b, m.id)
	b = binary.AppendUvarint(b, uint64(m.maxAge))
	b = varint.AppendBytes(b, m.role)
	b = varint.AppendBytes(b, m.key)
	b = append(b, m.value...)
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

func readMessage(r io.Reader) (message, error) {
	var head [4]byte
	_, err := io.ReadFull(r, head[:])
	if err != nil {
		return message{}, err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > messageBytesMax {
		return message{}, errMessage
	}
	body := make([]byte, size)
	_, err = io.ReadFull(r, body)
	if err != nil {
		return message{}, err
	}
	return parseMessage(body)
}

// parseMessage returns a message that points into body.
func parseMessage(body []byte) (message, error) {
	var m message
	r := varint.Reader{Rest: body}
	m.op = op(r.Uvarint())
	m.id = r.Uvarint()
	m.maxAge = time.Duration(r.Uvarint())
	m.role = string(r.Bytes())
	m.key = r.Bytes()
	m.value = r.Rest
	valid := !r.Short && m.op > 0 && m.op < opEnd && m.maxAge >= 0
	switch m.op {
	case opRecall, opStore, opRelease:
		valid = valid && len(m.key) == keyBytes
	case opForget:
		valid = valid && len(m.value)%deciderBytes == 0
	}
	if !valid {
		return message{}, errMessage
	}
	return m, nil
}

// outbox gathers the messages for a stream, so that a sender never waits, and many share a write. Each belongs to a call that is waiting.
type outbox struct {
	some chan struct{} // a flag: queued is not empty

	mu     sync.Mutex
	queued []byte
}

func newOutbox() *outbox { return &outbox{some: make(chan struct{}, 1)} }

func (o *outbox) send(m message) {
	o.mu.Lock()
	o.queued = m.append(o.queued)
	o.mu.Unlock()
	wait.Notify(o.some)
}

// run writes to a stream until that fails, or done is closed.
func (o *outbox) run(done <-chan struct{}, w io.Writer) {
	for {
		select {
		case <-o.some:
		case <-done:
			return
		}
		o.mu.Lock()
		queued := o.queued
		o.queued = nil
		o.mu.Unlock()
		if len(queued) == 0 {
			continue
		}
		_, err := w.Write(queued)
		if err != nil {
			return
		}
	}
}
