package servertest

import (
	"context"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/tier"
)

// lockPort depends only on the kernel's state, so another process would get the same result.
func TestReservedPortStaysLocked(t *testing.T) {
	port := int(netip.MustParseAddrPort(FreeAddr()).Port())
	runtime.GC()
	if lockPort(port) {
		t.Errorf("port %d can be drawn again", port)
	}
}

// Other tests blame weir for any data that is missing after a kill, so the servers themselves must lose nothing.
func TestServersKeepTheirData(t *testing.T) {
	tier.In(t, tier.E2E)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	t.Run("minio", func(t *testing.T) {
		s := MinIO(t, "bucket")
		if _, err := s.S3().PutObject(ctx, "bucket", "key", strings.NewReader("x"), 1, minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
		s.Kill()
		s.Start()
		if _, err := s.S3().StatObject(ctx, "bucket", "key", minio.StatObjectOptions{}); err != nil {
			t.Error(err)
		}
	})
	for name, tc := range map[string]struct {
		start func(T) *Server
		fault func(*Server)
	}{
		"kfake":      {func(t T) *Server { return KafkaFake(t) }, func(s *Server) { s.Kill(); s.Start() }},
		"librdkafka": {KafkaMock, func(s *Server) { s.Freeze(); s.Thaw() }},
	} {
		t.Run(name, func(t *testing.T) {
			s := tc.start(t)
			brokers := []string{s.Addr}
			topic := KafkaTopic(t, brokers)
			if err := KafkaClient(t, brokers).ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("x")}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			tc.fault(s)
			if got := KafkaClient(t, brokers, kgo.ConsumeTopics(topic)).PollFetches(ctx); got.NumRecords() != 1 {
				t.Errorf("%d records, want 1: %v", got.NumRecords(), got.Err())
			}
		})
	}
}
