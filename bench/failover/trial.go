//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

const (
	// trialEnvVar holds a trial as JSON. If it is set, this program is the child process that runs that trial.
	trialEnvVar = "WEIR_FAILOVER_TRIAL"
	nodeCount   = 3

	formTimeout     = 2 * time.Minute
	failoverTimeout = time.Minute
	// quietPeriod is how long the leader must stay after the followers' changes. It is long enough for weir to become idle.
	quietPeriod  = 15 * time.Second
	pollInterval = 100 * time.Millisecond
	// never stands for the duration of a step that has timed out, or was not reached.
	never = time.Duration(math.MaxInt64)
)

// trial is one life of a cluster, from its start to a failover.
type trial struct {
	Tool, Program string
	Condition     condition
}

type result struct {
	Formed          time.Duration // from the start until all nodes are voters and name the same leader
	FollowersCommit bool
	LeaderStays     bool
	Failover        time.Duration
	Problem         string // "" if all steps have succeeded
}

// runIsolated runs the trial in a child process. That is the first process of a PID namespace, so its exit ends all nodes.
func (t trial) runIsolated(ctx context.Context, scratch string) (r result, err error) {
	encoded, err := json.Marshal(t)
	if err != nil {
		return r, err
	}
	child := exec.CommandContext(ctx, "/proc/self/exe")
	if child.Dir, err = os.MkdirTemp(scratch, t.Tool); err != nil {
		return r, err
	}
	child.Env, child.Stderr = append(child.Environ(), trialEnvVar+"="+string(encoded)), os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	out, err := child.Output()
	if err == nil {
		err = json.Unmarshal(out, &r)
	}
	if err != nil {
		return r, fmt.Errorf("run %s in new namespaces: %w", t.Tool, err)
	}
	log.Printf("%s, %s, in %s: failover %s %s", t.Tool, t.Condition.Name, child.Dir, seconds(r.Failover), r.Problem)
	return r, nil
}

// serveTrial is the main function of the child process. It fails only if the trial cannot be set up.
func serveTrial(encoded string) error {
	var t trial
	if err := json.Unmarshal([]byte(encoded), &t); err != nil {
		return err
	}
	c, err := newCluster(t)
	if err != nil {
		return err
	}
	startedAt := time.Now()
	nodes, err := t.startNodes(c)
	if err != nil {
		return err
	}
	r := result{Formed: never, Failover: never}
	if err := t.measure(c, nodes, startedAt, &r); err != nil {
		r.Problem = err.Error()
	}
	return json.NewEncoder(os.Stdout).Encode(r)
}

func (t trial) startNodes(c cluster) (nodes []*os.Process, err error) {
	network, err := newNetwork(t.Condition)
	if err != nil {
		return nil, err
	}
	for i := range nodeCount {
		args, isSlow := c.command(i), t.Condition.isSlow(i)
		if isSlow && t.Condition.Sync > 0 {
			// With -D, the node itself is the child, and can be killed.
			inject := fmt.Sprintf("inject=fsync,fdatasync:delay_exit=%d", t.Condition.Sync.Microseconds())
			strace := []string{"strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", inject}
			args = append(strace, args...)
		}
		if isSlow && t.Condition.OnlyLast && timeToCommit(c, 0) == never {
			return nil, errors.New("the quick nodes have elected no leader")
		}
		cmd := exec.Command(args[0], args[1:]...)
		if cmd.Stderr, err = os.Create(nodeName(i) + ".log"); err != nil {
			return nil, err
		}
		if err := network.startNode(i, cmd); err != nil {
			return nil, err
		}
		nodes = append(nodes, cmd.Process)
	}
	return nodes, nil
}

// measure fills in r as far as the cluster gets.
func (t trial) measure(c cluster, nodes []*os.Process, startedAt time.Time, r *result) (problems error) {
	first, err := awaitAgreement(c, formTimeout)
	if err != nil {
		return fmt.Errorf("no cluster has formed: %w", err)
	}
	r.Formed = time.Since(startedAt)
	for i := range nodeCount {
		if i != first.leader {
			problems = errors.Join(problems, c.apply(i))
		}
	}
	r.FollowersCommit = problems == nil
	time.Sleep(quietPeriod)
	last, err := awaitAgreement(c, quietPeriod)
	if err != nil {
		return errors.Join(problems, fmt.Errorf("the leader is lost: %w", err))
	}
	if r.LeaderStays = last == first; !r.LeaderStays {
		problems = errors.Join(problems, fmt.Errorf("the leader has changed from %+v to %+v", first, last))
	}
	if t.Condition.OnlyLast && t.Condition.isSlow(last.leader) {
		return errors.Join(problems, errors.New("the slow node leads, so no survivor would be slow"))
	}
	if err := nodes[last.leader].Kill(); err != nil {
		return err
	}
	survivor := 0
	if last.leader == 0 {
		survivor = 1
	}
	if r.Failover = timeToCommit(c, survivor); r.Failover == never {
		problems = errors.Join(problems, fmt.Errorf("no commit within %v of the kill", failoverTimeout))
	}
	return problems
}

// awaitAgreement waits until all nodes report the same leadership.
func awaitAgreement(c cluster, timeout time.Duration) (leadership, error) {
	for deadline := time.Now().Add(timeout); ; time.Sleep(5 * pollInterval) {
		agreed, err := c.leadership(0)
		for i := 1; i < nodeCount && err == nil; i++ {
			var other leadership
			if other, err = c.leadership(i); err == nil && other != agreed {
				err = fmt.Errorf("the nodes report %+v and %+v", agreed, other)
			}
		}
		if err == nil || time.Now().After(deadline) {
			return agreed, err
		}
	}
}

// timeToCommit returns how long it takes until a node acknowledges a change, or never. The attempts overlap, because one
// that was forwarded to a dead leader may hang long after the election.
func timeToCommit(c cluster, node int) time.Duration {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, stop := context.WithTimeout(context.Background(), failoverTimeout)
	defer stop()
	start := time.Now()
	for ctx.Err() == nil {
		attempts.Go(func() {
			if c.commit(ctx, node) == nil {
				stop()
			}
		})
		select {
		case <-ctx.Done():
		case <-time.After(max(pollInterval, time.Since(start)/4)):
		}
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return never
	}
	return time.Since(start)
}
