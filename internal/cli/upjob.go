package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"weir/node/api"
)

// jobEnd is how the one job of a run ended.
type jobEnd struct {
	job api.Job
	err error
}

// runJob submits the job of `up --submit` once the cluster has the pipeline, and waits for its end.
func (f *fleet) runJob(ctx context.Context) {
	node, cfg := &jobNode{addr: "unix:" + f.socket}, submitConfig{}
	cfg.Pipeline, cfg.Doc, cfg.ID = f.spec.Pipeline.Name, json.RawMessage(f.cfg.Submit), api.NewJobID()
	var end jobEnd
	for {
		end.job, end.err = cfg.submit(ctx, node.persist)
		if refused, _ := errors.AsType[*api.Error](end.err); refused == nil || refused.Status != http.StatusNotFound {
			break
		}
		select {
		case <-time.After(pollEvery):
		case <-ctx.Done():
			return
		}
	}
	if end.err == nil {
		end.job, end.err = node.await(ctx, end.job)
	}
	select {
	case f.jobs <- end:
	case <-ctx.Done():
	}
}

// onJob prints the result of the job, and ends the run.
func (f *fleet) onJob(end jobEnd) {
	if end.err == nil {
		end.err = failureOf(end.job)
	}
	if end.err == nil {
		f.con.show("")
		if end.job.Partial {
			f.con.line("weir: " + partialOf(end.job))
		}
		_, end.err = fmt.Fprintf(f.stdout, "%s\n", end.job.Result)
	}
	f.stop(end.err)
}
