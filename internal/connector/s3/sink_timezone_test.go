package s3

import (
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/s3/s3config"
)

func TestKeysUseConfiguredTimeZone(t *testing.T) {
	b := newFakeBucket(t)
	env := connector.SinkEnv{SinkOptions: connector.SinkOptions{Time: "t", Zone: "Asia/Taipei"}}
	s, err := Driver{}.OpenSink(&s3config.SinkSettings{Address: "s3://bkt/o/{date}/{n}"}, env)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const line = `{"t":"2026-02-28T16:00:00Z"}`
	if left, err := writeAndFlush(t, s, line, true); left != 0 || err != nil {
		t.Fatalf("%d Writes are left after %v", left, err)
	}
	b.expectObjects(t, map[string]string{"o/2026-03-01/00000001": line + "\n"})

	env.Time = ""
	s, err = Driver{}.OpenSink(&s3config.SinkSettings{Address: "s3://bkt/p/{date}/{n}"}, env)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if key := s.(*seriesSink).keySeries.Path(time.Date(2026, 2, 28, 16, 0, 0, 0, time.UTC), 1); key != "p/2026-03-01/00000001" {
		t.Errorf("the key is %s", key)
	}
}
