package s3

import (
	"strconv"
	"strings"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/s3/s3config"
	"weir/stream"
)

// The response to one upload is lost, and another sink takes one of the keys. Each line must still be stored once. With
// a data directory, the next process completes the remaining uploads.
func TestPartitionsAreStoredOnce(t *testing.T) {
	for _, dataDir := range []string{"", t.TempDir()} {
		b := newFakeBucket(t)
		b.bodies["o/z/00000007"] = "old"
		open := func() stream.Sink {
			s, err := Driver{}.OpenSink(&s3config.SinkSettings{Address: "s3://bkt/o/{json:0}/{n}"}, connector.SinkEnv{Env: connector.Env{DataDir: dataDir}})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { s.Close() })
			return s
		}
		b.onPut = func(key string) (int, string, bool) {
			b.bodies["o/2/00000009"] = "theirs"
			if strings.HasPrefix(key, "o/1/") {
				return 503, "SlowDown", true
			}
			return 0, "", false
		}
		const text = "[1]\n[2]\n[1,1]"
		s := open()
		if left, err := writeAndFlush(t, s, text, true); left != 1 || err == nil {
			t.Fatalf("%d Writes are left after %v", left, err)
		}
		if dataDir == "" {
			if left, err := s.(stream.BufferedSink).Flush(t.Context(), true); left != 0 || err != nil {
				t.Fatalf("%d Writes are left after %v", left, err)
			}
		} else if seen, err := open().Load(t.Context(), 1); string(seen) != text || err != nil {
			t.Fatalf("it has seen %q, %v", seen, err)
		}
		b.expectObjects(t, map[string]string{"o/z/00000007": "old", "o/1/00000008": "[1]\n[1,1]\n", "o/2/00000009": "theirs", "o/2/00000010": "[2]\n"})
	}
}

func TestObjectKeyFromRecordFields(t *testing.T) {
	b := newFakeBucket(t)
	const body = `{"a":"../{id}","t":0}`
	s := openSink(t, SinkConfig{Address: "s3://bkt/{year}/{json:a}/{key}", timeField: "t"})
	if err := s.Write(t.Context(), []stream.Record{{Out: stream.Out{Key: []byte("k"), Body: []byte(body)}}}, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	b.expectObjects(t, map[string]string{"1970/%2E.%2F%7Bid%7D/k": body})
}

func TestSinkReusesColumnsOfExistingObjects(t *testing.T) {
	for _, key := range []string{"o/{node}-{n}.parquet", "o/{n}.csv"} {
		newFakeBucket(t)
		for node, line := range []string{`{"a":1,"b":0.5}`, `{"b":1}`, `{"new":1}`} {
			env := connector.SinkEnv{Env: connector.Env{Node: strconv.Itoa(node)}}
			env.CSV = !connector.IsParquet(key)
			s, err := Driver{}.OpenSink(&s3config.SinkSettings{Address: "s3://bkt/" + key}, env)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			_, err = writeAndFlush(t, s, line, true)
			rejected := s.(connector.LineRejecter).Refused(&stream.Record{Out: stream.Out{Body: []byte(`{"a":2,"b":1.5}` + "\n" + `{"new":1}`)}})
			if err != nil || len(rejected) != 1 || rejected[0].Index != 1 {
				t.Errorf("%s after %s: it refuses %v, %v", key, line, []stream.FailedLine(rejected), err)
			}
		}
	}
}
