package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// extraPostgresConns is how many connections Postgres allows beyond the pool, for example for the one on which River
// runs LISTEN.
const extraPostgresConns = 8

// riverQueue is the jobQueue for River, one of the queues that weir is compared with. It runs a Postgres and one River
// client. The benchmark calls start, submits batches of jobs, waits until all are completed, and then calls verify.
type riverQueue struct {
	options // the benchmark's flags

	pool        *pgxpool.Pool
	client      *river.Client[pgx.Tx]
	handledJobs atomic.Int64
}

// emptyJob has no arguments and does no work, so that only the queue is measured.
type emptyJob struct{}

func (emptyJob) Kind() string { return "empty" }

// startPostgres starts a throwaway Postgres with Debian's pg_virtualenv, and returns the connection string.
// pg_virtualenv removes the server when script exits. The final cat keeps script running until the cleanup closes its
// stdin.
func startPostgres(env *runEnv, conns int) (string, error) {
	const script = `[ "$(id -u)" != 0 ] || createuser --superuser root
		echo "host=$(psql -Atc 'show unix_socket_directories') port=$PGPORT user=$(id -un) dbname=postgres"
		cat`
	cmd := exec.Command("pg_virtualenv", "-t", "-o", "fsync=on", "-o", fmt.Sprint("max_connections=", conns+extraPostgresConns), "sh", "-c", script)
	cmd.Stderr = os.Stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return "", err
	}
	env.addCleanup(func() {
		stdin.Close()
		_, _ = io.Copy(io.Discard, stdout)
		_ = cmd.Wait() // pg_virtualenv reports its errors on stderr.
	})
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "host=") {
			return fmt.Sprintf("%s sslmode=disable pool_min_conns=%d pool_max_conns=%[2]d", lines.Text(), conns), nil
		}
	}
	return "", errors.New("pg_virtualenv started no Postgres")
}

func (q *riverQueue) start(ctx context.Context, env *runEnv) error {
	connString, err := startPostgres(env, q.poolSize)
	if err != nil {
		return err
	}
	if q.pool, err = pgxpool.New(ctx, connString); err != nil {
		return err
	}
	env.addCleanup(q.pool.Close)
	driver := riverpgxv5.New(q.pool)
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: log})
	if err != nil {
		return err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return err
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[emptyJob]) error {
		q.handledJobs.Add(1)
		return nil
	}))
	// River executes at most MaxWorkers jobs per FetchCooldown. These values allow 100,000 jobs per second.
	q.client, err = river.NewClient(driver, &river.Config{
		Logger:            log,
		Workers:           workers,
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 2000}},
		FetchCooldown:     20 * time.Millisecond,
		FetchPollInterval: 20 * time.Millisecond,
	})
	if err != nil {
		return err
	}
	if err := q.client.Start(ctx); err != nil {
		return err
	}
	env.addCleanup(func() { _ = q.client.Stop(ctx) }) // Stop fails only if ctx is done, which also stops the client.
	// Wait until the pool has opened all its connections.
	return pollUntil(ctx, func() (bool, error) { return q.pool.Stat().ConstructingConns() == 0, nil })
}

func (q *riverQueue) submit(ctx context.Context, _ int) error {
	_, err := q.client.InsertMany(ctx, slices.Repeat([]river.InsertManyParams{{Args: emptyJob{}}}, q.batchSize))
	return err
}

// wait returns when Postgres has stored the completion of all jobs, whose number is q.jobs.
func (q *riverQueue) wait(ctx context.Context) error {
	return pollUntil(ctx, func() (bool, error) {
		if int(q.handledJobs.Load()) < q.jobs {
			return false, nil
		}
		var completed int
		err := q.pool.QueryRow(ctx, "select count(*) from river_job where state = 'completed'").Scan(&completed)
		return completed == q.jobs, err
	})
}

// verify checks that commits were durable, and that the workers have handled as many jobs as were submitted.
func (q *riverQueue) verify(ctx context.Context) error {
	var durable bool
	err := q.pool.QueryRow(ctx, "select current_setting('fsync') = 'on' and current_setting('synchronous_commit') = 'on'").Scan(&durable)
	if err == nil && !durable {
		err = errors.New("the server does not sync its commits")
	}
	return errors.Join(err, q.checkJobCount(int(q.handledJobs.Load()), "reached a worker"))
}
