package kafka

// This file keeps the offsets of a group and the state of a pipeline together.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"weir/internal/exitcode"
)

// forgetWait is how long Forget tries to reach the brokers for one topic. Somebody waits for it, before anything runs.
const forgetWait = 15 * time.Second

// ClearState implements connector.StateClearer. It commits the offset -1, which means none. To delete the offsets would take a further permission.
func (t *Tap) ClearState(ctx context.Context, say func(string)) error {
	if t.cfg.Group == "" {
		return nil
	}
	return t.patiently(ctx, func(ctx context.Context) error {
		topic, err := t.probe(ctx)
		if err != nil {
			return err
		}
		none := make(map[int32]mark)
		for partition := range topic.leaders {
			none[int32(partition)] = mark{offset: -1}
		}
		err = t.with(func(s *session) error { return s.send(ctx, none) })
		if hasMembers(err) {
			return t.refused(fmt.Errorf("the offsets of group %s cannot be forgotten, since other consumers are its members: "+
				"give the tap a group of its own", t.cfg.Group))
		}
		if err == nil {
			say(fmt.Sprintf("forgets the offsets of group %s in topic %s", t.cfg.Group, t.topic))
		}
		return err
	})
}

// patiently calls do until it succeeds, the brokers refuse it, or forgetWait is over.
func (t *Tap) patiently(ctx context.Context, do func(context.Context) error) error {
	away := exitcode.Errorf(exitcode.Busy, "%s: the offsets of group %s cannot be forgotten, since the brokers do not answer", t.name, t.cfg.Group)
	ctx, cancel := context.WithTimeoutCause(ctx, forgetWait, away)
	defer cancel()
	return t.insist(ctx, listing, func() error { return do(ctx) })
}

// ClearState implements connector.StateClearer.
func (t *topicsTap) ClearState(ctx context.Context, say func(string)) error {
	if t.lister.cfg.Group == "" {
		return nil
	}
	var topics map[string]int
	err := t.lister.patiently(ctx, func(ctx context.Context) (err error) {
		topics, err = t.list(ctx)
		return err
	})
	if err != nil {
		return err
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		if err := t.of(topic).ClearState(ctx, say); err != nil {
			return err
		}
	}
	return nil
}

// hasMembers reports whether a commit has failed since consumers are members of the group.
func hasMembers(err error) bool {
	return errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress)
}

// checkSkipped is called when a partition without a position begins at the group's offset. No role has the records before that.
func (t *Tap) checkSkipped() error {
	lacks := t.cfg.Counted
	if lacks.Replaces != "" {
		return t.refused(fmt.Errorf("group %s has offsets, but role %s lacks the lines before them, so upsert would replace its totals by a part: "+
			"use the data directory that has them, or start over with --from-start", t.cfg.Group, lacks.Replaces))
	}
	if lacks.Keeper != "" {
		t.skipped.Do(func() {
			t.cfg.Log.Warn("the tap continues at its group's offsets, but a role downstream has no state of the lines before them",
				"group", t.cfg.Group, "topic", t.topic, "role", lacks.Keeper, "remedy", "keep one --data-dir, or start over with --from-start")
		})
	}
	return nil
}
