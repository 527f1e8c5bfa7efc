package jobs

import (
	"cmp"
	"context"
	"errors"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
)

// tellAgain is the pause after a proposal that no leader took.
const tellAgain = 100 * time.Millisecond

// tell brings news to the log. It tries until ctx is done. It drops the news of a pipeline that is gone.
func tell(ctx context.Context, log Log, pipeline string, news []consensus.News) error {
	var full time.Time // since when the log has no room for the next results
	for len(news) > 0 {
		some := news[:fit(news)]
		err := log.Propose(ctx, consensus.Tell(pipeline, some...))
		if errors.Is(err, consensus.ErrBusy) {
			if full = cmp.Or(full, time.Now()); !awaitRoom(ctx, log, &full) && ctx.Err() == nil {
				for i, n := range some { // the log always takes failures
					some[i] = consensus.News{Number: n.Number, Failure: &consensus.JobFailure{Reason: consensus.NoRoom}}
				}
			}
		} else if _, refused := errors.AsType[consensus.Refusal](err); err == nil || refused {
			full = time.Time{}
			news = news[len(some):]
			continue
		}
		if err := wait.Sleep(ctx, tellAgain); err != nil {
			return err
		}
	}
	return nil
}

// roomWait is how long results wait for room in the log. Jobs that end make room, but all of them may wait for this very sink.
const roomWait = 30 * time.Second

// awaitRoom reports whether the log has room for results within roomWait after full. While callbacks take room it moves full on: they
// end without this sink.
func awaitRoom(ctx context.Context, log Log, full *time.Time) bool {
	for ctx.Err() == nil && time.Since(*full) < roomWait {
		moved, s := log.Moved(), log.State()
		if s.HasRoomForResults() {
			return true
		}
		select {
		case <-moved:
		case <-time.After(roomWait - time.Since(*full)):
		case <-ctx.Done():
		}
		if s.CallbacksTakeRoom() {
			*full = time.Now()
		}
	}
	return false
}

// newsBytes is how many bytes of results a command has, if it has more than one. With another result it fits into an entry.
const newsBytes = 512 << 10

// WriteBytes is how many bytes of results a Write of the Sink should get. In base64 and with their steps they fit into one command.
const WriteBytes = newsBytes / 2

// fit returns how many of the first news go into one command.
func fit(news []consensus.News) (n int) {
	for bytes := 0; n < min(len(news), consensus.NewsMax) && bytes < newsBytes; n++ {
		bytes += news[n].Bytes()
	}
	return n
}
