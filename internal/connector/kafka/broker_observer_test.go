package kafka

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/failure/exitcode"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/stream"
)

// metadataAdvertising returns a response in which broker 0 has the given address, and leads the topic "t".
func metadataAdvertising(req kmsg.Request, addr string) *kmsg.MetadataResponse {
	resp := req.ResponseKind().(*kmsg.MetadataResponse)
	resp.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: int32(netip.MustParseAddrPort(addr).Port())}}
	resp.Topics = []kmsg.MetadataResponseTopic{{Topic: new("t"), Partitions: make([]kmsg.MetadataResponseTopicPartition, 1)}}
	return resp
}

// awaitTapWait reads partition 0 until the tap reports a wait with the given cause.
func awaitTapWait(t *testing.T, tap *Tap, cause string) {
	ctx, cancel := context.WithCancel(t.Context())
	r, done := must(tap.Open(ctx, "t/0", nil)), make(chan struct{})
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		defer r.Close()
		for err := error(nil); err == nil || err == stream.ErrGap; {
			_, _, err = r.Next(ctx)
		}
	}()
	eventually(t, "the tap reports "+cause, func() bool { return strings.Contains(tap.Waits(), cause) })
}

// awaitSinkWait writes a line until the sink reports a wait with the given cause.
func awaitSinkWait(t *testing.T, s *Sink, line, cause string) {
	eventually(t, "the sink reports "+cause, func() bool {
		err := s.Write(t.Context(), recordsOf(line), stream.Seen{})
		return err != nil && strings.Contains(err.Error(), cause)
	})
}

func TestWaitNamesAdvertisedAddress(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f, closed := newFakeCluster(t, 1, nil, kfake.NumBrokers(1)), servertest.FreeAddr()
	f.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		f.KeepControl()
		return metadataAdvertising(req, closed), nil, true
	})
	cause := "topic t: no broker can be reached at " + closed + ", which broker 0 advertises"
	awaitTapWait(t, f.newTap(TapConfig{}), cause)
	awaitSinkWait(t, newRoutingSink(t, f.topic()), `["t"]`, cause)
}

func TestWaitNamesPartitionWithoutLeader(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f := newFakeCluster(t, 1, nil, kfake.NumBrokers(1))
	addr := f.ListenAddrs()[0]
	f.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		f.KeepControl()
		resp := metadataAdvertising(req, addr)
		resp.Topics[0].Partitions[0] = kmsg.MetadataResponseTopicPartition{Leader: -1, ErrorCode: kerr.LeaderNotAvailable.Code}
		return resp, nil, true
	})
	f.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) { // The client tries any broker.
		f.KeepControl()
		return nil, kerr.NotLeaderForPartition, true
	})
	awaitSinkWait(t, newSink(t, f.topic(), nil), "a", "partition 0 has no leader")
}

func TestWaitNamesOffsetsTopic(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	f := newFakeCluster(t, 1, nil)
	f.ControlKey(int16(kmsg.FindCoordinator), func(req kmsg.Request) (kmsg.Response, error, bool) {
		f.KeepControl()
		resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
		resp.Coordinators = []kmsg.FindCoordinatorResponseCoordinator{{Key: "g", ErrorCode: kerr.CoordinatorNotAvailable.Code}}
		return resp, nil, true
	})
	tap := f.newTap(TapConfig{TapSettings: kafkaconfig.TapSettings{Group: "g"}})
	awaitTapWait(t, tap, "__consumer_offsets")
	err := tap.ClearState(testContext(t), func(string) {})
	if e, ok := errors.AsType[*exitcode.Error](err); !ok || e.Code != exitcode.Busy || !strings.Contains(e.Error(), "__consumer_offsets") {
		t.Errorf("got %v, want exit code 75 and the same cause", err)
	}
}
