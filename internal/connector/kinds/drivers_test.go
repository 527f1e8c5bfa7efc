package kinds

import (
	"errors"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/redis/redisconfig"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/stream"
)

func TestPipelinePackagesLinkNoDriver(t *testing.T) {
	clientLibrary := regexp.MustCompile(`(?m)^.*(modernc\.org/sqlite|jackc/pgx|franz-go|rueidis|aws-sdk).*$`)
	for _, pkg := range []string{"weir/internal/pipefile", "weir/internal/plan", "weir/internal/step"} {
		deps, err := exec.Command("go", "list", "-deps", pkg).CombinedOutput()
		if err != nil {
			t.Fatalf("go list -deps %s: %v\n%s", pkg, err, deps)
		}
		if found := clientLibrary.Find(deps); found != nil {
			t.Errorf("%s depends on %s, which only a connector's driver may import", pkg, found)
		}
	}
}

// This test binary registers no driver.
func TestMissingDriverIsAnError(t *testing.T) {
	expectMissing := func(operation, kind string, err error) {
		t.Helper()
		want := "has not registered the driver for " + kind
		if _, ok := errors.AsType[*stream.ConfigError](err); !ok || !strings.Contains(err.Error(), want) {
			t.Errorf("%s of %s: got %v, want a ConfigError with %q", operation, kind, err, want)
		}
	}
	for kind, tap := range map[string]*Tap{
		"kafka": {Kafka: new(kafkaconfig.TapSettings)}, "postgres": {Postgres: new(postgresconfig.TapSettings)},
		"redis": {Redis: new(redisconfig.TapSettings)}, "s3": {S3: new(s3config.TapSettings)},
	} {
		_, err := OpenTap(tap, connector.TapEnv{})
		expectMissing("OpenTap", kind, err)
	}
	sinks := map[string]*Sink{
		"kafka": {Kafka: new(kafkaconfig.SinkSettings)}, "postgres": {Postgres: new(postgresconfig.SinkSettings)},
		"redis": {Redis: new(redisconfig.SinkSettings)}, "s3": {S3: new(s3config.SinkSettings)},
		"sqlite": {SQLite: new(sqliteconfig.SinkSettings)},
	}
	for kind, sink := range sinks {
		_, err := OpenSink(sink, connector.SinkEnv{})
		expectMissing("OpenSink", kind, err)
	}
	for _, kind := range []string{"postgres", "sqlite"} {
		_, err := CountRows(t.Context(), sinks[kind], nil, 1)
		expectMissing("CountRows", kind, err)
	}
	objects := SinkTraits(sinks["s3"])
	_, err := objects.Stored(t.Context())
	expectMissing("Stored", "s3", err)
}
