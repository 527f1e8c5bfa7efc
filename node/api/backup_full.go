package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"weir/internal/backupfile"
)

const (
	fullBackupRoute = "POST /v1/cluster/backup/full"
	// defaultSettleTimeout and maxSettleTimeout bound how long a full backup waits for the records in flight.
	defaultSettleTimeout = 30 * time.Second
	maxSettleTimeout     = time.Hour
	// problemTrailer is the HTTP trailer with the Problem that has cut a full backup short.
	problemTrailer = "Weir-Problem"
)

// AddFullBackup adds the route that downloads a full backup. An error of write becomes an error response if nothing was
// written yet. Later, it becomes a trailer if the client accepts those, and otherwise aborts the response.
func AddFullBackup(routes *Table, write func(ctx context.Context, settleTimeout time.Duration, w io.Writer) error) {
	type params struct {
		Timeout Duration `query:"timeout" doc:"how long to wait until no record is in flight; 30s by default, and at most 1h"`
	}
	op := routes.newOperation(RightAdmin, fullBackupRoute, "Back up everything that only the cluster has")
	op.Responses["200"] = &huma.Response{Description: "the backup", Content: map[string]*huma.MediaType{
		"application/octet-stream": {Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}},
	}}
	huma.Register(routes.api, op, func(_ context.Context, in *params) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", "application/octet-stream")
			w.Header().Set("Trailer", problemTrailer)
			body := &backupBody{w: w}
			switch err := write(ctx.Context(), min(cmp.Or(in.Timeout.Duration, defaultSettleTimeout), maxSettleTimeout), body); {
			case err == nil:
			case !body.started:
				Refuse(w, err)
			case ctx.Header("TE") == "trailers":
				problem, _ := json.Marshal(asError(err).asProblem()) // cannot fail for strings and numbers
				w.Header().Set(problemTrailer, string(problem))
			default:
				panic(http.ErrAbortHandler)
			}
		}}, nil
	})
}

// backupBody writes a response, and gives up on a client that has stopped reading, which would keep snapshots open.
type backupBody struct {
	w       http.ResponseWriter
	started bool
}

func (b *backupBody) Write(p []byte) (int, error) {
	b.started = true
	_ = http.NewResponseController(b.w).SetWriteDeadline(time.Now().Add(backupStallTimeout)) // Write reports a closed connection.
	return b.w.Write(p)
}

// CopyFullBackup downloads a full backup from the node at addr, and verifies it while copying it to w. settleTimeout is
// how long the cluster waits until no record is in flight, or 0 for the default.
func CopyFullBackup(ctx context.Context, addr string, settleTimeout time.Duration, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	resp, err := sendRequest(ctx, addr, Path(fullBackupRoute+"?timeout=%s", settleTimeout.String()), nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body := backupDownload{resp.Body, addr, time.AfterFunc(backupStallTimeout, cancel)}
	defer body.stallTimer.Stop()
	switch _, err = backupfile.Verify(io.TeeReader(body, w)); {
	case errors.Is(err, backupfile.ErrDamaged):
		if err := decodeProblem([]byte(resp.Trailer.Get(problemTrailer))); err != nil {
			return err
		}
		return errCorruptBackup("the response of " + addr)
	case errors.Is(err, backupfile.ErrNewer): // The file is intact, and the node's release can restore it.
		return nil
	}
	return err
}
