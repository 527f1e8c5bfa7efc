package kafka

// This file keeps the offsets of a consumer group consistent with the state of a pipeline. When --from-start discards
// the state, the offsets must be cleared too. When the offsets exist but the state does not, the tap skips messages that
// the pipeline's results should include, so the user gets a warning or an error.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"weir/internal/failure/exitcode"
)

// offsetResetTimeout is how long the tap tries to reach the brokers to clear the offsets of one topic. It is short,
// because the user is waiting for the pipeline to start.
const offsetResetTimeout = 15 * time.Second

// ClearState implements connector.StateClearer. It clears the group's offsets by committing -1, which means "no offset".
// Deleting the offsets would require an additional permission. report prints a message to the user.
func (t *Tap) ClearState(ctx context.Context, report func(string)) error {
	if t.cfg.Group == "" {
		return nil
	}
	return t.retryOffsetReset(ctx, func(ctx context.Context) error {
		topic, err := t.checkTopic(ctx)
		if err != nil {
			return err
		}
		cleared := make(map[int32]partitionPosition)
		for partition := range topic.leaders {
			cleared[int32(partition)] = partitionPosition{offset: -1}
		}
		err = t.withSession(func(s *tapSession) error { return s.commitOffsets(ctx, cleared) })
		if isGroupInUse(err) {
			return t.configError(fmt.Errorf("the offsets of group %s cannot be reset, since other consumers are its members: "+
				"give the tap a group of its own", t.cfg.Group))
		}
		if err == nil {
			report(fmt.Sprintf("resets the offsets of group %s in topic %s", t.cfg.Group, t.topic))
		}
		return err
	})
}

// retryOffsetReset calls attempt until it succeeds, the brokers reject it, or offsetResetTimeout has passed.
func (t *Tap) retryOffsetReset(ctx context.Context, attempt func(context.Context) error) error {
	timed, cancel := context.WithTimeout(ctx, offsetResetTimeout)
	defer cancel()
	// retryTransient shows the current error in status output, by partition number. waitKeyListing takes the place of that
	// number for a request that concerns the entire tap.
	lastErr := context.DeadlineExceeded
	err := t.retryTransient(timed, waitKeyListing, func() error {
		err := attempt(timed)
		if timed.Err() == nil {
			lastErr = err
		}
		return err
	})
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return exitcode.Errorf(exitcode.Busy, "the offsets of group %s cannot be reset: %v", t.cfg.Group, t.classifyError(lastErr))
	}
	return err
}

// ClearState implements connector.StateClearer. It clears the group's offsets in every topic that the tap would read.
func (t *multiTopicTap) ClearState(ctx context.Context, report func(string)) error {
	if t.lister.cfg.Group == "" { // lister is the Tap that lists the topics, and has the shared configuration.
		return nil
	}
	var topics map[string]int
	err := t.lister.retryOffsetReset(ctx, func(ctx context.Context) (err error) {
		topics, err = t.listTopics(ctx)
		return err
	})
	if err != nil {
		return err
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		if err := t.tapFor(topic).ClearState(ctx, report); err != nil {
			return err
		}
	}
	return nil
}

// isGroupInUse reports whether a commit has failed because other consumers are members of the group.
func isGroupInUse(err error) bool {
	return errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress)
}

// checkDownstreamState is called when a partition without a stored position starts at the group's offset. No role has
// seen the records before that offset, so a downstream aggregate would compute totals that lack them. If a sink with
// "upsert" would write those partial totals over the complete ones in its table, checkDownstreamState returns an error.
// If any other downstream role has state, it logs one warning.
func (t *Tap) checkDownstreamState() error {
	// cfg.Counted names the downstream roles that count this tap's lines, or accumulate other state from them.
	statefulRoles := t.cfg.Counted
	if statefulRoles.Replaces != "" { // Replaces names a role whose partial result would overwrite a total in a table.
		return t.configError(fmt.Errorf("group %s has offsets, but role %s lacks the lines before them, so upsert would replace its totals with partial ones: "+
			"use the data directory that has them, or start over with --from-start", t.cfg.Group, statefulRoles.Replaces))
	}
	if statefulRoles.Keeper != "" { // Keeper names a role with any kind of state.
		t.missingStateWarning.Do(func() {
			t.cfg.Log.Warn("the tap continues at its group's offsets, but a role downstream has no state of the lines before them",
				"group", t.cfg.Group, "topic", t.topic, "role", statefulRoles.Keeper, "remedy", "keep one --data-dir, or start over with --from-start")
		})
	}
	return nil
}
