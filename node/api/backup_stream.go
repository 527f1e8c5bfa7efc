package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"weir/internal/formatversion"
)

// A Backup is a snapshot of the cluster's replicated state. It is stored as a JSON object with a few metadata fields, the
// state in base64, and a checksum. The state can include gigabytes of waiting jobs. This file therefore writes and reads
// the same JSON as encoding/json would, but streams the "state" field instead of holding it in memory.

const (
	backupRoute = "GET /v1/cluster/backup"
	// maxBackupStateBytes is the size of the largest state: 4 GiB of waiting jobs, plus 16 MiB for everything else.
	maxBackupStateBytes = 4<<30 + 16<<20
	// maxEnvelopeBytes limits the envelope, which is the JSON around the state. It applies separately to the text before the
	// state and the text after it.
	maxEnvelopeBytes = 4 << 10
	// backupStallTimeout is how long a backup download may make no progress. It is long because the node first has to
	// fetch the state from the leader.
	backupStallTimeout = 10 * time.Minute
	// backupBufferBytes is the size of the read and write buffers.
	backupBufferBytes = 64 << 10
)

// backupPrefix matches a backup up to the opening quote of its state, provided that the fields are in the usual order.
var backupPrefix = regexp.MustCompile(`^\s*\{\s*"weir_backup":\s*1,\s*"cluster":[^,]*,\s*"taken_ms":[^,]*,\s*"stale":[^,]*,\s*"state":\s*"`)

// newChecksum returns a hash that already covers the metadata of b: its format version, its cluster, when it was taken,
// and whether it may be stale because no leader responded. The caller writes the state to the hash.
func (b Backup) newChecksum() hash.Hash {
	sum := sha256.New()
	fmt.Fprintf(sum, "%d %q %d %t ", b.Format, b.Cluster, b.TakenMS, b.Stale)
	return sum
}

// Stream writes b to w as JSON, including its format version and checksum. The state comes from writeState, and b.State
// is ignored.
func (b Backup) Stream(w io.Writer, writeState func(io.Writer) error) error {
	b.Format = formatversion.Backup
	sum, out := b.newChecksum(), bufio.NewWriterSize(w, backupBufferBytes)
	cluster, _ := json.Marshal(b.Cluster) // marshaling a string cannot fail
	fmt.Fprintf(out, `{"weir_backup":%d,"cluster":%s,"taken_ms":%d,"stale":%t,"state":"`, b.Format, cluster, b.TakenMS, b.Stale)
	enc := base64.NewEncoder(base64.StdEncoding, out)
	if err := writeState(io.MultiWriter(sum, enc)); err != nil {
		return err
	}
	_ = enc.Close() // Flush returns any write error
	fmt.Fprintf(out, `","sha256":"%x"}`+"\n", sum.Sum(nil))
	return out.Flush()
}

// ScanBackup reads a backup from r without holding its state in memory. It passes the decoded state to readState, and
// leaves b.State nil. The checksum is verified afterwards, so what readState has read is only valid if ScanBackup returns
// no error. Error messages refer to r as inputName.
func ScanBackup(r io.Reader, inputName string, readState func(io.Reader)) (b Backup, err error) {
	src := &stickyErrorReader{r: r}
	in := bufio.NewReaderSize(src, backupBufferBytes)
	start, _ := in.Peek(maxEnvelopeBytes) // src retains any error
	prefix := string(backupPrefix.Find(start))
	// Close the string and the object to parse the metadata. That fails if the prefix did not match, for example because a
	// tool has reordered the fields. Such a backup cannot be streamed, so it is read into memory instead.
	if json.Unmarshal([]byte(prefix+`"}`), &b) != nil {
		if b, err = readBufferedBackup(in, inputName); err == nil {
			readState(bytes.NewReader(b.State))
		}
		b.State = nil
		return b, err
	}
	_, _ = in.Discard(len(prefix)) // cannot fail, because the prefix is buffered
	sum := b.newChecksum()
	decoded := io.TeeReader(io.LimitReader(base64.NewDecoder(base64.StdEncoding, untilQuoteReader{in}), maxBackupStateBytes), sum)
	readState(decoded)
	_, err = io.Copy(io.Discard, decoded)
	tail, _ := io.ReadAll(io.LimitReader(in, maxEnvelopeBytes))
	if src.err != nil && src.err != io.EOF {
		return b, src.err
	}
	// Parse the JSON without the state, to get the checksum that follows it.
	var envelope Backup
	err = errors.Join(err, json.Unmarshal(append([]byte(prefix), tail...), &envelope))
	b.State, b.SHA256 = nil, envelope.SHA256
	if err != nil || b.SHA256 != fmt.Sprintf("%x", sum.Sum(nil)) {
		return b, errCorruptBackup(inputName)
	}
	return b, nil
}

// stickyErrorReader records the first error from r, and returns it from all later reads.
type stickyErrorReader struct {
	r   io.Reader
	err error
}

func (s *stickyErrorReader) Read(p []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.r.Read(p)
	}
	return n, s.err
}

// untilQuoteReader reads from r up to the next double quote, which it leaves unread.
type untilQuoteReader struct{ r *bufio.Reader }

func (u untilQuoteReader) Read(p []byte) (int, error) {
	next, err := u.r.Peek(min(len(p), u.r.Size()))
	if end := bytes.IndexByte(next, '"'); end >= 0 {
		next, err = next[:end], io.EOF
	}
	if len(next) == 0 {
		return 0, err
	}
	return u.r.Read(p[:len(next)])
}

// AddBackup adds GET /v1/cluster/backup, which needs admin permission, to the routes of the HTTP API. If precheck returns
// an error, the request is rejected. Otherwise writeBackup produces the response body, by calling Backup.Stream.
func AddBackup(routes *Table, precheck func() error, writeBackup func(context.Context, io.Writer) error) {
	op := routes.newOperation(RightAdmin, backupRoute, "Back up the state of the cluster")
	op.Responses["200"] = routes.newResponse("OK", "application/json", reflect.TypeFor[Backup]())
	huma.Register(routes.api, op, func(context.Context, *struct{}) (*huma.StreamResponse, error) {
		if err := precheck(); err != nil {
			return nil, err
		}
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", "application/json")
			if http.NewResponseController(w).Flush() != nil || writeBackup(ctx.Context(), w) != nil {
				panic(http.ErrAbortHandler) // abort, so that the client does not mistake a partial backup for a complete one
			}
		}}, nil
	})
}

// CopyBackup downloads a backup from the node at addr, and verifies it while copying it to w. It returns the backup
// without its state.
func CopyBackup(ctx context.Context, addr string, w io.Writer) (Backup, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	resp, err := sendRequest(ctx, addr, backupRoute, nil)
	if err != nil {
		return Backup{}, err
	}
	defer resp.Body.Close()
	body := backupDownload{resp.Body, addr, time.AfterFunc(backupStallTimeout, cancel)}
	defer body.stallTimer.Stop()
	return ScanBackup(io.TeeReader(body, w), "the response of "+addr, func(io.Reader) {})
}

// backupDownload reads the response body of a backup. stallTimer cancels the request if a single read blocks for
// backupStallTimeout.
type backupDownload struct {
	body       io.Reader
	addr       string
	stallTimer *time.Timer
}

func (d backupDownload) Read(p []byte) (int, error) {
	d.stallTimer.Reset(backupStallTimeout)
	defer d.stallTimer.Stop()
	n, err := d.body.Read(p)
	if err != nil && err != io.EOF {
		err = &UnreachableError{Addr: d.addr, Err: err}
	}
	return n, err
}
