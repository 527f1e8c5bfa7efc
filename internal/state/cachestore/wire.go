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

// This file defines the protocol by which a node uses the response cache and the output journals that another node
// stores. A stream starts with two bytes from the client: wireVersion, and a storeKind that selects one of the server's
// stores. Both ends then send messages, each preceded by its length in 4 bytes.
//
// A cache key is a role's fingerprint followed by the hash of an input line. The fingerprint is a digest of everything
// besides the line that determines the response. A journal chunk holds a role's outputs for adjacent lines of a record.

const (
	wireVersion = 1
	// maxMessageBytes allows for a key and a role name in addition to the largest response.
	maxMessageBytes = responsecache.MaxResponseBytes + 4<<10
)

// opcode is the type of a message. The first four address the response cache, the next three the output journal.
type opcode uint64

const (
	opLookup       opcode = iota + 1 // get the cached response for key; a miss locks the key for the caller, who is to compute the response
	opStore                          // store value as the response for key; if one is stored already, the reply returns that one
	opUnlock                         // release the lock on key; has no reply
	opDeleteRole                     // delete the responses of role, and those of the fingerprints that are concatenated in value
	opFindChunks                     // get the journal chunks whose keys start with key
	opAddChunk                       // store value as the journal chunk for key
	opDeleteChunks                   // delete the journal chunks in the range [key, value)
	opFound                          // a reply with a value
	opNotFound                       // a reply without a value
	opEnd                            // one past the last valid opcode
)

// Three requests have variants, which an additional field selects:
//
//   - An opLookup with a value treats the response with that digest as a miss, and the opStore that follows replaces it.
//     A value of only digestBytes is the role's family instead (server_family.go), which matches no response.
//   - An opDeleteRole with a key, and without a role, deletes only the response for that key. With a value, it does so
//     only if the response is older than that time (redo.go).
//   - An opFindChunks with importsKey reports the modules of a function (import_reports.go). One with redoKey asks for the
//     redo of the run. One with the value onlyPresence needs no chunks in its reply.

// onlyPresence is the value of an opFindChunks that asks only whether a record has chunks.
var onlyPresence = []byte{1}

// deletesRole reports whether m deletes all responses of a role.
func (m *message) deletesRole() bool { return m.op == opDeleteRole && len(m.key) == 0 }

// needsCache reports whether a request needs the response cache to be available.
func (o opcode) needsCache() bool { return o == opLookup || o == opStore || o == opDeleteRole }

// createsStore reports whether a request creates the store if it does not exist yet.
func (o opcode) createsStore() bool { return o == opLookup || o == opStore || o == opAddChunk }

// message is a request, or the reply to the request with the same id. Replies may arrive in any order.
type message struct {
	op     opcode
	id     uint64
	maxAge time.Duration // 0 means that responses never expire
	role   string        // includes the pipeline's name if the store holds several pipelines
	key    []byte
	value  []byte
}

var errMalformedMessage = errors.New("a message about responses is malformed")

func (m message) appendTo(b []byte) []byte {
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
	if size > maxMessageBytes {
		return message{}, errMalformedMessage
	}
	body := make([]byte, size)
	_, err = io.ReadFull(r, body)
	if err != nil {
		return message{}, err
	}
	return parseMessage(body)
}

// parseMessage decodes and validates a message. Its key and value point into body.
func parseMessage(body []byte) (message, error) {
	var m message
	r := varint.Reader{Rest: body}
	m.op = opcode(r.Uvarint())
	m.id = r.Uvarint()
	m.maxAge = time.Duration(r.Uvarint())
	m.role = string(r.Bytes())
	m.key = r.Bytes()
	m.value = r.Rest
	valid := !r.Short && m.op > 0 && m.op < opEnd && m.maxAge >= 0 // Short means that the body was truncated
	switch m.op {
	case opLookup, opStore, opUnlock:
		valid = valid && len(m.key) == cacheKeyBytes
	case opDeleteRole:
		valid = valid && len(m.value)%digestBytes == 0 && (len(m.key) == 0 || len(m.key) == cacheKeyBytes)
	}
	if !valid {
		return message{}, errMalformedMessage
	}
	return m, nil
}

// sendQueue buffers the outgoing messages of a stream, so that senders never block and many messages share one write.
// It needs no limit, because each message belongs to a call that is waiting.
type sendQueue struct {
	nonEmpty chan struct{} // signals that queued has data

	mu     sync.Mutex
	queued []byte
}

// maxReusedBufferBytes limits each of the two buffers that an idle sendQueue keeps.
const maxReusedBufferBytes = 512 << 10

func newSendQueue() *sendQueue { return &sendQueue{nonEmpty: make(chan struct{}, 1)} }

func (q *sendQueue) send(messages ...message) {
	q.mu.Lock()
	for i := range messages {
		q.queued = messages[i].appendTo(q.queued)
	}
	q.mu.Unlock()
	wait.Notify(q.nonEmpty)
}

// writeLoop writes queued messages to w until a write fails or done is closed.
func (q *sendQueue) writeLoop(done <-chan struct{}, w io.Writer) {
	var spare []byte // the buffer of the previous write
	for {
		select {
		case <-q.nonEmpty:
		case <-done:
			return
		}
		q.mu.Lock()
		queued := q.queued
		q.queued = spare
		q.mu.Unlock()
		if spare = queued[:0]; cap(spare) > maxReusedBufferBytes {
			spare = nil
		}
		if len(queued) == 0 {
			continue
		}
		_, err := w.Write(queued)
		if err != nil {
			return
		}
	}
}
