package main

import (
	"context"
	"errors"
	"net"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/hibiken/asynq"
)

// asynqQueue drives asynq, one of the job queues that this benchmark compares weir with. It runs a Redis and one or more
// asynq servers, which is asynq's term for workers.
//
// Each fetch of a job is a write to Redis and waits for an fsync, which concurrent writes can share. An asynq server
// fetches only one job at a time, so it takes several servers to benefit from that.
type asynqQueue struct {
	options     // the benchmark's flags
	serverCount int

	client      *asynq.Client
	inspector   *asynq.Inspector
	handledJobs atomic.Int64
}

// start launches Redis and the asynq servers.
func (q *asynqQueue) start(ctx context.Context, env *runEnv) error {
	socket := filepath.Join(env.dir, "redis.sock")
	err := env.startServer(exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--dir", env.dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", ""))
	if err != nil {
		return err
	}
	err = pollUntil(ctx, func() (bool, error) {
		conn, err := net.Dial("unix", socket)
		if err != nil {
			return false, err
		}
		return true, conn.Close()
	})
	if err != nil {
		return err
	}
	redis := asynq.RedisClientOpt{Network: "unix", Addr: socket, PoolSize: q.clients}
	q.client = asynq.NewClient(redis)
	q.inspector = asynq.NewInspector(redis)
	var servers []*asynq.Server
	env.addCleanup(func() {
		var stopping sync.WaitGroup
		for _, server := range servers {
			stopping.Go(server.Shutdown)
		}
		stopping.Wait()
		q.client.Close()
		q.inspector.Close()
	})
	for range q.serverCount {
		// Set a short poll interval, because by default a server sleeps for a second when it finds the queue empty.
		server := asynq.NewServer(redis, asynq.Config{Concurrency: 100, TaskCheckInterval: pollInterval, LogLevel: asynq.ErrorLevel})
		if err := server.Start(q); err != nil {
			return err
		}
		servers = append(servers, server)
	}
	return q.client.Ping()
}

// ProcessTask implements asynq.Handler.
func (q *asynqQueue) ProcessTask(context.Context, *asynq.Task) error {
	q.handledJobs.Add(1)
	return nil
}

// submit enqueues one batch of jobs, one job at a time.
func (q *asynqQueue) submit(ctx context.Context, _ int) error {
	for range q.batchSize {
		if _, err := q.client.EnqueueContext(ctx, asynq.NewTask("empty", []byte("{}"))); err != nil {
			return err
		}
	}
	return nil
}

// wait returns when the workers have handled all jobs of the run and Redis has none left.
func (q *asynqQueue) wait(ctx context.Context) error {
	return pollUntil(ctx, func() (bool, error) {
		if int(q.handledJobs.Load()) < q.jobs {
			return false, nil
		}
		info, err := q.inspector.GetQueueInfo("default")
		return err == nil && info.Size == 0, err
	})
}

// verify checks the number of executed jobs, as counted both by the workers and by asynq.
func (q *asynqQueue) verify(context.Context) error {
	info, err := q.inspector.GetQueueInfo("default")
	if err != nil {
		return err
	}
	return errors.Join(q.checkJobCount(int(q.handledJobs.Load()), "reached a worker"), q.checkJobCount(info.ProcessedTotal-info.FailedTotal, "succeeded"))
}
