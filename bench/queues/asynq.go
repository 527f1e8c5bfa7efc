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

// asynqQueue is a Redis and some worker servers. Each server fetches one job at a time, so only several can share an fsync for that.
type asynqQueue struct {
	options
	size int

	client    *asynq.Client
	inspector *asynq.Inspector
	worked    atomic.Int64
}

func (q *asynqQueue) start(ctx context.Context, s *site) error {
	socket := filepath.Join(s.dir, "redis.sock")
	err := s.serve(exec.Command("redis-server", "--port", "0", "--unixsocket", socket, "--dir", s.dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", ""))
	if err != nil {
		return err
	}
	err = until(ctx, func() (bool, error) {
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
	s.atClose(func() {
		var stopping sync.WaitGroup
		for _, server := range servers {
			stopping.Go(server.Shutdown)
		}
		stopping.Wait()
		q.client.Close()
		q.inspector.Close()
	})
	for range q.size {
		// By default, a server sleeps for a second when it finds the queue empty.
		server := asynq.NewServer(redis, asynq.Config{Concurrency: 100, TaskCheckInterval: pollGap, LogLevel: asynq.ErrorLevel})
		if err := server.Start(q); err != nil {
			return err
		}
		servers = append(servers, server)
	}
	return q.client.Ping()
}

// ProcessTask implements asynq.Handler.
func (q *asynqQueue) ProcessTask(context.Context, *asynq.Task) error {
	q.worked.Add(1)
	return nil
}

func (q *asynqQueue) submit(ctx context.Context, _ int) error {
	for range q.batch {
		if _, err := q.client.EnqueueContext(ctx, asynq.NewTask("empty", []byte("{}"))); err != nil {
			return err
		}
	}
	return nil
}

func (q *asynqQueue) wait(ctx context.Context) error {
	return until(ctx, func() (bool, error) {
		if int(q.worked.Load()) < q.jobs {
			return false, nil
		}
		info, err := q.inspector.GetQueueInfo("default")
		return err == nil && info.Size == 0, err
	})
}

func (q *asynqQueue) verify(context.Context) error {
	info, err := q.inspector.GetQueueInfo("default")
	if err != nil {
		return err
	}
	return errors.Join(q.same(int(q.worked.Load()), "reached a worker"), q.same(info.ProcessedTotal-info.FailedTotal, "succeeded"))
}
