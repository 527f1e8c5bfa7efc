package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/minio/minio-go/v7"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/servertest/miniotest"
	"weir/internal/tier"
)

// checkReadsOnlyNewInput checks successive scheduled runs over input from a server, the last of them on another node.
// add stores a line whose field n is the given number.
func checkReadsOnlyNewInput(t *testing.T, in string, add func(n int) error) {
	c := startLoopbackCluster(t, leapDaySchedule+singleStagePipeline(in, "{jq: .n}"))
	stop := c.start("a", "in")
	c.start("b", "work", "out")
	c.must(add(1))
	c.triggerRun("")
	c.triggerRun("")
	c.must(add(2))
	c.triggerRun("")
	c.checkOutput("1 2")
	stop(nil)
	c.start("c", "in")
	c.must(add(3))
	c.triggerRun("")
	c.checkOutput("1 2 3")
}

func TestScheduledKafka(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	brokers := []string{servertest.KafkaFake(t).Addr}
	topic, client := kafkatest.NewTopic(t, brokers), kafkatest.Client(t, brokers)
	checkReadsOnlyNewInput(t, fmt.Sprintf("{tap: {kafka: {brokers: %q, topic: %s, from: earliest, until: end}}}", brokers, topic), func(n int) error {
		return client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: fmt.Appendf(nil, `{"n":%d}`, n)}).FirstErr()
	})
}

func TestScheduledKafkaKeepsOpenWindows(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	brokers := []string{servertest.KafkaFake(t).Addr}
	topic, client := kafkatest.NewTopic(t, brokers), kafkatest.Client(t, brokers)
	in := fmt.Sprintf("{tap: {kafka: {brokers: %q, topic: %s, until: end}}}", brokers, topic)
	c := startLoopbackCluster(t, leapDaySchedule+singleStagePipeline(in, "{aggregate: {window: {size: 1m, time: .time, idle: 1s}, into: {n: count}}}"))
	c.start("a", "in", "work", "out")
	runWith := func(times ...int) {
		for _, time := range times {
			c.must(client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Key: []byte("k"), Value: fmt.Appendf(nil, `{"time":%d}`, time)}).FirstErr())
		}
		c.triggerRun("")
	}
	runWith(10, 20)
	c.checkOutput("")
	runWith(30, 200)
	c.checkOutput(`{"window_start":"1970-01-01T00:00:00Z","window_end":"1970-01-01T00:01:00Z","n":3}`)
}

func TestScheduledS3(t *testing.T) {
	tier.Slow(t)
	server := miniotest.Start(t, "bucket")
	for _, variable := range server.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	client := miniotest.Client(t, server)
	checkReadsOnlyNewInput(t, "{tap: {s3: 's3://bucket/*'}}", func(n int) error {
		body := strings.NewReader(fmt.Sprintf(`{"n":%d}`, n))
		_, err := client.PutObject(t.Context(), "bucket", fmt.Sprint(9-n), body, body.Size(), minio.PutObjectOptions{})
		return err
	})
}

func TestScheduledPostgres(t *testing.T) {
	tier.Slow(t)
	server := servertest.Postgres(t)
	t.Setenv("DATABASE", server.URL())
	db, err := pgx.Connect(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(t.Context())
	checkReadsOnlyNewInput(t, "{tap: {postgres: {url: '${DATABASE}', table: numbers}}}", func(n int) error {
		_, err := db.Exec(t.Context(), fmt.Sprintf("CREATE TABLE IF NOT EXISTS numbers (n int PRIMARY KEY); INSERT INTO numbers VALUES (%d)", n))
		return err
	})

	c := startLoopbackCluster(t, leapDaySchedule+strings.Replace(singleStagePipeline("{tap: {glob: '*.in'}}", "{aggregate: {by: {k: .k}, into: {n: count}}}"),
		"file: out", "postgres: {url: '${DATABASE}', table: totals, columns: {k: json:k, n: json:n}, upsert: [k]}", 1))
	c.start("a", "in", "work", "out")
	for want := 1; want <= 3; want++ {
		c.write(fmt.Sprint(want, ".in"), fmt.Sprintf(`{"k":1,"run":%d}`, want))
		c.triggerRun("")
		var total int
		if c.must(db.QueryRow(t.Context(), "SELECT n::int FROM totals").Scan(&total)); total != want {
			t.Errorf("after run %d the total is %d", want, total)
		}
	}
}
