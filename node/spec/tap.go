package spec

// Taps. Pure but for variables of the environment.

import (
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"weir/topology"
)

// tap reads "stdin", "put" or a mapping.
func (d *decoder) tap(n yamlNode) (*Tap, error) {
	switch text, _ := scalar(n); text {
	case "stdin":
		return &Tap{Stdin: true}, nil
	case "put":
		return &Tap{Put: true}, nil
	case "jobs":
		return &Tap{Jobs: &JobsTap{Max: jobsMax, History: jobsHistory}}, nil
	}
	var t Tap
	kinds := []string{"file", "glob", "directory", "stdin", "generate", "http", "redis", "s3", "kafka", "postgres", "exec", "sh", "put", "jobs"}
	err := d.one(n, "tap", kinds, keys{
		"file": d.filePath(&t.File, "tap: stdin"),
		"glob": into(&t.Glob, d.globs),
		"directory": func(_, v yamlNode) error {
			dir, err := d.path(v, "directory")
			t.Glob = []string{Literal(dir) + "/*"}
			return err
		},
		"stdin":    d.flag(&t.Stdin),
		"generate": into(&t.Generate, d.generate),
		"http":     into(&t.HTTP, d.httpTap),
		"redis":    into(&t.Redis, d.redisTap),
		"s3":       into(&t.S3, d.s3Tap),
		"kafka":    into(&t.Kafka, d.kafkaTap),
		"postgres": into(&t.Postgres, d.postgresTap),
		"exec":     into(&t.Exec, d.argv),
		"sh":       withKey(&t.Sh, d.text),
		"follow":   d.flag(&t.Follow),
		"watch":    d.flag(&t.Watch),
		"csv": func(_, v yamlNode) (err error) {
			t.CSV = true
			t.Dialect, err = d.dialect(v)
			return err
		},
		"jobs": into(&t.Jobs, d.jobs),
		"put":  d.flag(&t.Put),
	})
	switch seen := keysOf(n); {
	case err != nil:
	case t.Follow && t.File == "":
		err = d.fail(seen["follow"], "tap has follow, which goes with file")
	case t.Watch && len(t.Glob) == 0 && t.S3 == nil:
		err = d.fail(seen["watch"], "tap has watch, which goes with glob, directory and s3: for one file that grows there is follow")
	case t.CSV && t.Follow:
		err = d.fail(seen["csv"], "tap has csv, which does not go with follow: read a file that grows by {sh: 'tail -n +1 -f PATH', csv: true}")
	case t.CSV && (t.Generate != nil || t.HTTP != nil || t.Redis != nil || t.Kafka != nil || t.Postgres != nil):
		err = d.fail(seen["csv"], "tap has csv, which goes with file, glob, directory, s3, stdin, exec, sh and put")
	}
	return &t, err
}

// takeover reads how long the nodes of a shared tap wait for one that is gone.
func (d *decoder) takeover(n yamlNode) (time.Duration, error) {
	if s, ok := scalar(n); ok && s == "never" {
		return topology.TakeoverNever, nil
	}
	return d.duration(n, "takeover", takeoverMax)
}

// fitsTap checks that the keys of a tap's role go with its kind.
func (d *decoder) fitsTap(what string, r Role, seen map[string]yamlNode) error {
	if n := seen["origin"]; n != nil && !r.Tap.sharable() && r.Tap.HTTP == nil && r.Tap.Redis == nil && r.Tap.Kafka == nil && !r.Tap.Put {
		return d.fail(n, "%s has origin, which goes with taps of files, http, redis, kafka and put: no other knows where a line comes from", what)
	}
	switch n := seen["shared"]; {
	case n != nil && !r.Tap.sharable():
		return d.fail(n, "%s has shared, which goes with file or glob: what else can be read on several nodes is shared anyway", what)
	case seen["attempts"] != nil && r.Tap.Sh == "" && len(r.Tap.Exec) == 0:
		return d.fail(seen["attempts"], "%s has attempts, which goes with a tap of exec or sh: no other tap is started again", what)
	case r.Records == "block" && r.Tap.Kafka != nil && r.Origin:
		return d.fail(seen["records"], "%s has records: block and origin, and a block of kafka has no headers: leave one out", what)
	case r.Records == "file" && (!r.Tap.sharable() && r.Tap.Kafka == nil || r.Tap.Follow):
		return d.fail(seen["records"], "%s has records: file, which goes with file, glob or directory, and not with follow: "+
			"no other tap has whole files", what)
	case r.Records == "file" && r.Tap.CSV:
		return d.fail(seen["records"], "%s has records: file, and its tap has csv: true, which makes a record of each row: leave one out", what)
	case seen["records"] != nil && (r.Tap.HTTP != nil || r.Tap.Redis != nil || r.Tap.Jobs != nil):
		return d.fail(seen["records"], "%s has records, which goes with taps of text: each request or entry is a record", what)
	case seen["takeover"] != nil && !r.Shared && !r.Tap.remote():
		return d.fail(seen["takeover"], "%s has takeover, which goes with shared: true: what only one node can read waits for that node", what)
	}
	return nil
}

// sharable reports whether the nodes of a role may see the same of it.
func (t *Tap) sharable() bool { return t.File != "" || len(t.Glob) > 0 || t.S3 != nil }

// remote reports whether the tap, which may be nil, reads from a server or the cluster, so that all nodes of its role see the same.
func (t *Tap) remote() bool {
	return t != nil && (t.Redis != nil || t.Jobs != nil || t.S3 != nil || t.Kafka != nil || t.Postgres != nil)
}

// endless reports whether the tap never ends by itself.
func (t *Tap) endless() bool {
	return t.Follow || t.Watch || t.Put || t.Jobs != nil || t.HTTP != nil || t.Redis != nil || t.Generate != nil && t.Generate.Records == 0 ||
		t.Kafka.endless() || t.Postgres.endless()
}

func (d *decoder) redisTap(n yamlNode) (*RedisTap, error) {
	var r RedisTap
	err := d.mapping(n, "redis", keys{
		"url":    d.address(&r.URL, "redis", "rediss"),
		"stream": into(&r.Stream, d.streamName),
		"field":  withKey(&r.Field, d.text),
	})
	if err == nil && (r.URL == "" || r.Stream == "") {
		err = d.fail(n, "redis needs url and stream, as in {url: 'redis://127.0.0.1:6379', stream: lines}")
	}
	return &r, err
}

// httpTap reads an address, or a mapping.
func (d *decoder) httpTap(n yamlNode) (*HTTPTap, error) {
	h := HTTPTap{Path: "/"}
	listen := func(_, v yamlNode) error {
		s, err := d.text(v, "listen")
		if err != nil {
			return err
		}
		if h.Listen, err = d.expand(v, s); err != nil || d.open(h.Listen) {
			return err
		}
		host, port, err := net.SplitHostPort(h.Listen)
		if p, bad := strconv.ParseUint(port, 10, 16); err != nil || bad != nil || p == 0 {
			return d.fail(v, "listen is %q: write it as ':8080', which is 127.0.0.1, or as '10.0.0.1:8080'", h.Listen)
		}
		if host == "" {
			h.Listen = "127.0.0.1:" + port
		}
		return nil
	}
	if _, ok := scalar(n); ok {
		return &h, listen(nil, n)
	}
	err := d.mapping(n, "http", keys{
		"listen": listen,
		"path": func(_, v yamlNode) (err error) {
			h.Path, err = d.text(v, "path")
			if err == nil && (!strings.HasPrefix(h.Path, "/") || strings.ContainsAny(h.Path, "?# ")) {
				err = d.fail(v, "path is %q: write it as /in", h.Path)
			}
			return err
		},
	})
	if err == nil && h.Listen == "" {
		err = d.fail(n, "http needs listen, as in {listen: ':8080'}")
	}
	return &h, err
}

func (d *decoder) generate(n yamlNode) (*Generate, error) {
	var g Generate
	err := d.mapping(n, "generate", keys{
		"records": d.count(&g.Records, math.MaxInt),
		"size":    upTo(&g.Size, d.size, topology.RecordBytesCeiling),
		"rate":    d.count(&g.Rate, math.MaxInt),
	})
	return &g, err
}

// Tap is where records come from: exactly one field is set, but for Follow, Watch, CSV and Dialect.
type Tap struct {
	File     string       `json:",omitempty"` // path; .gz and .zst are unpacked
	Follow   bool         `json:",omitempty"` // of File: its lines as they are written, for ever
	Glob     []string     `json:",omitempty"` // patterns of paths; ** is any number of directories
	Watch    bool         `json:",omitempty"` // of Glob: each file that comes, for ever
	Stdin    bool         `json:",omitempty"`
	Generate *Generate    `json:",omitempty"`
	HTTP     *HTTPTap     `json:",omitempty"`
	Redis    *RedisTap    `json:",omitempty"` // all nodes of the role see the same
	S3       *S3Tap       `json:",omitempty"` // likewise
	Kafka    *KafkaTap    `json:",omitempty"` // likewise
	Postgres *PostgresTap `json:",omitempty"` // likewise
	Exec     []string     `json:",omitempty"` // a program and its arguments, as of a role
	Sh       string       `json:",omitempty"` // the text of sh -c
	Put      bool         `json:",omitempty"` // what `weir put` brings: no node serves the role
	Jobs     *JobsTap     `json:",omitempty"` // what `weir submit` accepts; all nodes of the role see the same
	CSV      bool         `json:",omitempty"` // of text: its lines are rows of CSV, which become JSON objects
	Dialect  *Dialect     `json:",omitempty"` // of CSV; nil: it has no settings
}
