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
)

// The state of a Backup may have gigabytes of waiting jobs. These functions write and read the same JSON without holding it.

const (
	backupRoute = "GET /v1/cluster/backup"
	// backupStateMax is the size of the largest state: 4 GiB of waiting jobs, and 16 MiB.
	backupStateMax = 4<<30 + 16<<20
	// backupEdgeBytes is the most that stands before the state, and after it.
	backupEdgeBytes = 4 << 10
	// backupStall is how long a node may send nothing of a backup. It first gets the leader's state.
	backupStall = 10 * time.Minute
	// backupBuffer is how many bytes are read or written at once.
	backupBuffer = 64 << 10
)

// backupHead matches a backup up to its state, if the fields are in their usual order.
var backupHead = regexp.MustCompile(`^\s*\{\s*"weir_backup":\s*1,\s*"cluster":[^,]*,\s*"taken_ms":[^,]*,\s*"stale":[^,]*,\s*"state":\s*"`)

// digest returns the checksum of b, to which the state is still to be written.
func (b Backup) digest() hash.Hash {
	sum := sha256.New()
	fmt.Fprintf(sum, "%d %q %d %t ", b.Format, b.Cluster, b.TakenMS, b.Stale)
	return sum
}

// Stream writes the JSON of b, sealed, with what state writes in place of b.State.
func (b Backup) Stream(w io.Writer, state func(io.Writer) error) error {
	b.Format = backupFormat
	sum, out := b.digest(), bufio.NewWriterSize(w, backupBuffer)
	cluster, _ := json.Marshal(b.Cluster) // It is a text.
	fmt.Fprintf(out, `{"weir_backup":%d,"cluster":%s,"taken_ms":%d,"stale":%t,"state":"`, b.Format, cluster, b.TakenMS, b.Stale)
	text := base64.NewEncoder(base64.StdEncoding, out)
	if err := state(io.MultiWriter(sum, text)); err != nil {
		return err
	}
	_ = text.Close() // Flush has its error.
	fmt.Fprintf(out, `","sha256":"%x"}`+"\n", sum.Sum(nil))
	return out.Flush()
}

// ScanBackup is ReadBackup, but gives the state to a function and not in b. What that has read is valid only if there is no error.
func ScanBackup(r io.Reader, name string, state func(io.Reader)) (b Backup, err error) {
	source := &firstError{from: r}
	in := bufio.NewReaderSize(source, backupBuffer)
	start, _ := in.Peek(backupEdgeBytes) // source keeps the error.
	head := string(backupHead.Find(start))
	if json.Unmarshal([]byte(head+`"}`), &b) != nil {
		if b, err = readSmallBackup(in, name); err == nil {
			state(bytes.NewReader(b.State))
		}
		b.State = nil
		return b, err
	}
	_, _ = in.Discard(len(head)) // It is in the buffer.
	sum := b.digest()
	decoded := io.TeeReader(io.LimitReader(base64.NewDecoder(base64.StdEncoding, untilQuote{in}), backupStateMax), sum)
	state(decoded)
	_, err = io.Copy(io.Discard, decoded)
	tail, _ := io.ReadAll(io.LimitReader(in, backupEdgeBytes))
	if source.err != nil && source.err != io.EOF {
		return b, source.err
	}
	var whole Backup
	err = errors.Join(err, json.Unmarshal(append([]byte(head), tail...), &whole))
	b.State, b.SHA256 = nil, whole.SHA256
	if err != nil || b.SHA256 != fmt.Sprintf("%x", sum.Sum(nil)) {
		return b, damagedBackup(name)
	}
	return b, nil
}

// firstError keeps the first error of a reader, and repeats it.
type firstError struct {
	from io.Reader
	err  error
}

func (f *firstError) Read(p []byte) (n int, _ error) {
	if f.err == nil {
		n, f.err = f.from.Read(p)
	}
	return n, f.err
}

// untilQuote ends before the next quotation mark.
type untilQuote struct{ from *bufio.Reader }

func (u untilQuote) Read(p []byte) (int, error) {
	next, err := u.from.Peek(min(len(p), u.from.Size()))
	if end := bytes.IndexByte(next, '"'); end >= 0 {
		next, err = next[:end], io.EOF
	}
	if len(next) == 0 {
		return 0, err
	}
	return u.from.Read(p[:len(next)])
}

// AddBackup adds the operation that makes a backup. It is refused if check fails; otherwise write calls Backup.Stream.
func AddBackup(t *Table, check func() error, write func(context.Context, io.Writer) error) {
	op := t.operation(RightAdmin, backupRoute, "Back up the state of the cluster")
	op.Responses["200"] = t.response("OK", "application/json", reflect.TypeFor[Backup]())
	huma.Register(t.api, op, func(context.Context, *struct{}) (*huma.StreamResponse, error) {
		if err := check(); err != nil {
			return nil, err
		}
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", "application/json")
			if http.NewResponseController(w).Flush() != nil || write(ctx.Context(), w) != nil {
				panic(http.ErrAbortHandler) // The client must not take a part for the whole.
			}
		}}, nil
	})
}

// CopyBackup asks the node at addr for a backup, and checks it while it writes it to w. It returns the backup without its state.
func CopyBackup(ctx context.Context, addr string, w io.Writer) (Backup, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	resp, err := send(ctx, addr, backupRoute, nil)
	if err != nil {
		return Backup{}, err
	}
	defer resp.Body.Close()
	body := download{resp.Body, addr, time.AfterFunc(backupStall, cancel)}
	defer body.stalled.Stop()
	return ScanBackup(io.TeeReader(body, w), "the answer of "+addr, func(io.Reader) {})
}

// download is the body of a backup.
type download struct {
	body    io.Reader
	addr    string
	stalled *time.Timer
}

func (d download) Read(p []byte) (int, error) {
	d.stalled.Reset(backupStall)
	defer d.stalled.Stop()
	n, err := d.body.Read(p)
	if err != nil && err != io.EOF {
		err = &UnreachableError{Addr: d.addr, Err: err}
	}
	return n, err
}
