package node

import (
	"cmp"
	"maps"
	"os"
	"slices"
	"strings"

	"weir/node/job"
	"weir/node/sink"
	"weir/node/spec"
	"weir/node/worker"
	"weir/stream"
)

func assembleSink(f *spec.File, role string, r spec.Role, opt AssembleOptions) (stream.Sink, error) {
	switch s := r.Sink; {
	case s.File != "":
		path := strings.ReplaceAll(s.File, "{node}", string(opt.Node))
		if s.Series().Rotates() {
			return sink.OpenSeries(sink.SeriesConfig{Path: path, Size: s.Rotate.Size, Every: s.Rotate.Every, Header: s.Header, Log: opt.Log})
		}
		return sink.OpenFile(sink.FileConfig{Path: path, Append: s.Append, Keep: opt.Keep, Header: s.Header, Log: opt.Log})
	case s.Directory != "":
		dir := strings.ReplaceAll(s.Directory, "{node}", string(opt.Node))
		return sink.OpenDirectory(sink.DirectoryConfig{Path: dir, Name: s.Name, Log: opt.Log})
	case s.Result:
		return new(job.Sink), nil
	case s.Discard:
		return sink.Discard(), nil
	case s.Postgres != nil:
		cs := columns(s.Postgres.Columns)
		table, err := sink.OpenPostgres(string(s.Postgres.URL), sink.TableConfig{
			Table: s.Postgres.Table, Columns: cs, Upsert: s.Postgres.Upsert, Role: f.Pipeline.Name + "/" + role, Log: opt.Log,
			Endless: f.Endless(),
		})
		return sink.WarnMissing(table, cs, opt.Log), err
	case s.HTTP != nil:
		return sink.HTTP(sink.HTTPConfig{
			URL: string(s.HTTP.URL), Header: s.HTTP.Headers(), Timeout: s.HTTP.Timeout, Ordered: r.Order,
			Method: s.HTTP.Method, Dead: s.HTTP.Dead, Retry: s.HTTP.Retry, Attempts: cmp.Or(r.Attempts, stream.AttemptsDefault),
		})
	case s.SQLite != nil:
		cs := columns(s.SQLite.Columns)
		table := sink.OpenSQLite(strings.ReplaceAll(s.SQLite.File, "{node}", string(opt.Node)), sink.TableConfig{
			Table: s.SQLite.Table, Columns: cs, Upsert: s.SQLite.Upsert, Role: f.Pipeline.Name + "/" + role, Log: opt.Log,
			Endless: f.Endless(),
		})
		return sink.WarnMissing(table, cs, opt.Log), nil
	case s.Redis != nil:
		return sink.Redis(sink.RedisConfig{
			URL: string(s.Redis.URL), Stream: strings.ReplaceAll(s.Redis.Stream, "{node}", string(opt.Node)),
			MaxLen: s.Redis.MaxLen, Log: opt.Log,
		})
	case s.S3 != nil:
		return assembleS3Sink(f, role, opt)
	case s.Kafka != nil:
		return assembleKafkaSink(f, role, opt)
	case len(s.Exec) > 0, s.Sh != "":
		return worker.NewSink(worker.Config{
			Exec: s.Exec, Sh: s.Sh, Dir: f.Dir, Env: r.Environ(), Deadline: r.Deadline,
			Pipeline: f.Pipeline.Name, Role: role, Node: string(opt.Node), Log: opt.Log,
		})
	}
	if opt.Stdout == nil {
		opt.Stdout = os.Stdout
	}
	return sink.Writer(opt.Stdout, "stdout"), nil
}

// columns are those of a sink's table, sorted by name.
func columns(from map[string]string) (cs []sink.Column) {
	for _, name := range slices.Sorted(maps.Keys(from)) {
		c := sink.Column{Name: name}
		switch kind, rest, _ := strings.Cut(from[name], ":"); kind {
		case "header":
			c.Header = rest
		case "json":
			c.JSON = rest
		}
		cs = append(cs, c)
	}
	return cs
}
