// Package largefile lets files above record-max travel between roles by reference. The record is a small fileref.Ref, and
// the node that needs the content opens it in place, or streams it from the node that has it.
//
// Each node has one Service, which serves its files to peers. Each running role has a Scope, which its tap, handler or sink
// finds in its context. DESIGN.md explains who keeps a file, and for how long.
package largefile

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"sync"
	"syscall"

	"weir/internal/record/fileref"
	"weir/internal/ship"
	"weir/topology"
)

// Config holds what a Service needs from its node. All fields are required.
type Config struct {
	Self   topology.NodeID
	Store  *ship.Store // whose Config.OpenFile must call Service.OpenForPeer
	Roster func() []topology.NodeID
	// DeadLetterPath returns where this node would keep a file for its dead letters, or "" if it keeps none.
	DeadLetterPath func(digest string) string
}

// Inputs describes the files that a tap may read. Its node serves these, and no other files of the user.
type Inputs struct {
	Name     string // equal for taps with the same patterns
	Contains func(path string) bool
	// OpenObject opens one version of an object at an offset. It is nil for a tap of local files.
	OpenObject func(ctx context.Context, path string, ref fileref.Ref, from int64) io.ReadCloser
	// LoadObject returns the present content of an object, as a tap would read it. It may be nil.
	LoadObject func(ctx context.Context, path string, maxBytes int64) ([]byte, error)
	// SignObject signs the GET request for one version of an object, or a HEAD request as a probe. It may be nil.
	SignObject func(ctx context.Context, path string, ref fileref.Ref, isProbe bool) (Grant, error)
}

// ObjectStore is implemented by a tap's store that has those functions of Inputs.
type ObjectStore interface {
	LoadObject(ctx context.Context, path string, maxBytes int64) ([]byte, error)
	SignObject(ctx context.Context, path string, ref fileref.Ref, isProbe bool) (Grant, error)
}

// Tap is implemented by the taps that can emit references. ok is false if the tap's records are not files.
type Tap interface {
	FileInputs() (inputs Inputs, ok bool)
}

// Service is a node's registry of the files that it serves. Its methods may be called concurrently.
type Service struct {
	cfg Config

	mu sync.Mutex
	// inputs is indexed by pipeline. Taps come from the node's own configuration, so the entries are few, and never removed.
	inputs  map[string][]Inputs
	outputs map[string][]outputFile          // by digest
	held    map[*Scope]map[string]heldOutput // likewise
}

// outputFile is a program's output that awaits its ack.
type outputFile struct {
	path      string
	workspace *Workspace
}

// NewService returns a service without files. It does no I/O.
func NewService(cfg Config) *Service {
	return &Service{cfg: cfg, inputs: make(map[string][]Inputs), outputs: make(map[string][]outputFile),
		held: make(map[*Scope]map[string]heldOutput)}
}

// fileKey names a file in a request to a peer.
type fileKey struct {
	Pipeline string `json:"pipeline"`
	Ref      string `json:"ref"`
	Path     []byte `json:"path"`

	// At most one of the other fields is set.
	//
	// Sign requests a Grant for an object, and MaxBytes its present content, preceded by its size.
	Sign     string     `json:"sign,omitempty"`
	MaxBytes int64      `json:"max_bytes,omitempty"`
	Part     *partOrder `json:"part,omitempty"`
}

func (k fileKey) encode() []byte {
	encoded, _ := json.Marshal(k) // cannot fail for these types
	return encoded
}

// ErrChanged means that a file no longer has the content for which its reference was made.
var ErrChanged = ship.Reject("it has changed since its record was made: the next run reads a changed input again")

// Unreadable marks an error that will recur whenever a file is read.
func Unreadable(err error) error { return ship.Reject(err.Error()) }

// OpenForPeer implements ship.Config.OpenFile.
func (s *Service) OpenForPeer(ctx context.Context, encodedKey []byte, from int64) (io.ReadCloser, ship.Location, error) {
	var key fileKey
	err := json.Unmarshal(encodedKey, &key)
	ref, ok := fileref.Of(map[string]string{fileref.Header: key.Ref})
	if err != nil || !ok || from > ref.Size {
		return nil, ship.Location{}, ship.ErrNotServed
	}
	var f *os.File
	switch inputs, isInput := s.findInputs(key, ref.Kind); {
	case ref.Kind == fileref.Output && key.Part != nil:
		location, err := s.uploadForPeer(ctx, ref, *key.Part)
		return http.NoBody, location, err
	case ref.Kind == fileref.Output:
		if content, isHeld := s.heldContent(ref.Digest); isHeld && int64(len(content)) == ref.Size {
			return io.NopCloser(bytes.NewReader(content[from:])), ship.Location{}, nil
		}
		f, err = s.openOutput(ref.Digest)
	case !isInput:
		err = ship.ErrNotServed
	case ref.Kind == fileref.Object && key.Sign != "":
		location, err := signForPeer(ctx, inputs, key, ref)
		return http.NoBody, location, err
	case ref.Kind == fileref.Object && key.MaxBytes > 0 && inputs.LoadObject != nil:
		content, err := loadForPeer(ctx, inputs, key)
		return content, ship.Location{}, err
	case ref.Kind == fileref.Object:
		return inputs.OpenObject(ctx, string(key.Path), ref, from), ship.Location{}, nil
	default:
		f, err = openRegular(string(key.Path))
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR) {
			err = Unreadable(errors.Unwrap(err))
		}
	}
	if err != nil {
		return nil, ship.Location{}, err
	}
	info, err := f.Stat()
	if err == nil && info.Size() != ref.Size {
		err = ErrChanged
	}
	if err == nil {
		_, err = f.Seek(from, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, ship.Location{}, err
	}
	return f, ship.Location{Path: []byte(f.Name()), Version: versionOf(info)}, nil
}

// findInputs returns the inputs of a tap that contain the requested path.
func (s *Service) findInputs(key fileKey, kind fileref.Kind) (Inputs, bool) {
	s.mu.Lock()
	taps := s.inputs[key.Pipeline]
	s.mu.Unlock()
	for _, inputs := range taps {
		if (inputs.OpenObject != nil) == (kind == fileref.Object) && inputs.Contains(string(key.Path)) {
			return inputs, true
		}
	}
	return Inputs{}, false
}

// openOutput opens any output or dead letter's file with the given digest.
func (s *Service) openOutput(digest string) (*os.File, error) {
	s.mu.Lock()
	outputs := slices.Clone(s.outputs[digest])
	s.mu.Unlock()
	var paths []string
	for _, output := range outputs {
		output.workspace.leaveBacklog()
		paths = append(paths, output.path)
	}
	for _, path := range append(paths, s.cfg.DeadLetterPath(digest)) {
		if f, err := openRegular(path); !errors.Is(err, fs.ErrNotExist) {
			return f, err
		}
	}
	return nil, ship.ErrNotServed
}

// newRef returns a reference to a file of this node.
func (s *Service) newRef(kind fileref.Kind, size int64, digest, version string) fileref.Ref {
	return fileref.Ref{Kind: kind, Size: size, Digest: digest, Owner: string(s.cfg.Self), Version: version}
}
