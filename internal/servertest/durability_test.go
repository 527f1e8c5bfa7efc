package servertest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// Other tests blame weir for any data that is missing after a kill, so the servers themselves must lose nothing.
func TestServersKeepTheirData(t *testing.T) {
	tier.In(t, tier.E2E)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	t.Run("minio", func(t *testing.T) {
		s := miniotest.Start(t, "bucket")
		if _, err := miniotest.Client(t, s).PutObject(ctx, "bucket", "key", strings.NewReader("x"), 1, minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
		s.Kill()
		s.Start()
		if _, err := miniotest.Client(t, s).StatObject(ctx, "bucket", "key", minio.StatObjectOptions{}); err != nil {
			t.Error(err)
		}
	})
	for name, tc := range map[string]struct {
		start func(servertest.T) *servertest.Server
		fault func(*servertest.Server)
	}{
		"kfake":      {func(t servertest.T) *servertest.Server { return servertest.KafkaFake(t) }, func(s *servertest.Server) { s.Kill(); s.Start() }},
		"librdkafka": {servertest.KafkaMock, func(s *servertest.Server) { s.Freeze(); s.Thaw() }},
	} {
		t.Run(name, func(t *testing.T) {
			s := tc.start(t)
			brokers := []string{s.Addr}
			topic := kafkatest.NewTopic(t, brokers)
			if err := kafkatest.Client(t, brokers).ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("x")}).FirstErr(); err != nil {
				t.Fatal(err)
			}
			tc.fault(s)
			if got := kafkatest.Client(t, brokers, kgo.ConsumeTopics(topic)).PollFetches(ctx); got.NumRecords() != 1 {
				t.Errorf("%d records, want 1: %v", got.NumRecords(), got.Err())
			}
		})
	}
}
