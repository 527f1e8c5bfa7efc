package file

import (
	"cmp"
	"regexp"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/parquet"
)

// NewPartsConfig returns how a sink of files or objects with that name sorts and encodes its lines.
func NewPartsConfig(name string, env connector.SinkEnv) write.PartitionedConfig {
	if env.Hive {
		env.RemoveColumns(write.HiveKeys(env.Dir, name))
	}
	cfg := write.PartitionedConfig{SinkEnv: env, Template: env.ExpandNode(name), OnAllNodes: name}
	if connector.IsParquet(name) {
		cfg.Encoding = func() connector.FileEncoding { return parquet.NewEncoding(env.Columns) }
	}
	return cfg
}

// CheckPartsOptions refuses the options that do not fit the name of files or objects. n is the mapping of the sink.
func CheckPartsOptions(d *configkey.Decoder, n configkey.Node, name string, o *connector.SinkOptions) error {
	for _, c := range o.Columns {
		if err := parquet.CheckType(c.Type); err != nil {
			return d.Errorf(configkey.ValueOf(configkey.ValueOf(n, "columns"), c.Name), "column %s: %v", configkey.Truncate(c.Name), err)
		}
	}
	seen := configkey.KeyNodes(n)
	switch ofText := cmp.Or(seen["csv"], seen["header"]); {
	case connector.IsParquet(name) && ofText != nil:
		return d.Errorf(ofText, "sink has %s, and its name says Parquet: leave one out", ofText.Value)
	case connector.IsParquet(name), d.IsUnresolved(name):
	case connector.IsParquet(strings.TrimSuffix(strings.TrimSuffix(name, ".gz"), ".zst")):
		return d.Errorf(n, "Parquet is compressed already: end the name with .parquet")
	case o.Columns != nil:
		return d.Errorf(seen["columns"], "sink has columns, which needs a name that ends with .parquet: those of CSV go in header")
	}
	return cmp.Or(o.CheckTime(d, n, name), o.CheckHeader(d, n), checkHive(d, n, name, *o))
}

// checkHive refuses a hive that would leave nothing out, or all.
func checkHive(d *configkey.Decoder, n configkey.Node, name string, o connector.SinkOptions) error {
	if !o.Hive || d.IsUnresolved(name) {
		return nil
	}
	columns, rest := write.HiveKeys(d.Dir, name), o
	rest.RemoveColumns(columns)
	switch {
	case len(columns) == 0:
		return d.Errorf(configkey.KeyNodes(n)["hive"], "sink has hive, which needs a directory such as app={json:app} in the name")
	case len(o.Columns) > 0 && len(rest.Columns) == 0, o.Header != "" && rest.Header == "":
		return d.Errorf(configkey.KeyNodes(n)["hive"], "sink has hive, which leaves the files no column: name one that the directories lack")
	}
	return nil
}

var (
	urlScheme = regexp.MustCompile(`^([a-zA-Z][a-zA-Z0-9+.-]+)://`)
	variable  = regexp.MustCompile(`\$\{[^}]*\}`)
)

// refuseURL returns an error if the path of a sink is a URL. It does not repeat that, which may have a password.
func refuseURL(d *configkey.Decoder, n configkey.Node, key string) error {
	text, err := d.ExpandedText(n, key)
	if m := urlScheme.FindStringSubmatch(text); m != nil {
		return d.Errorf(n, "%s is a URL (%s), and must be a local path: for a bucket write {s3: 's3://…'}, and for a server {http: URL}", key, configkey.Truncate(m[0]))
	}
	return err
}

// checkFileName checks a name as it is written, since its directory and its variables may have any braces.
func checkFileName(d *configkey.Decoder, n configkey.Node, _ string) error {
	if err := fileseries.CheckName(variable.ReplaceAllString(n.Value, "x")); err != nil {
		return d.Errorf(n, "file: %v", err)
	}
	return refuseURL(d, n, "file")
}

func checkDirectoryName(d *configkey.Decoder, n configkey.Node, _ string) error {
	if fileseries.NeedsNamer(variable.ReplaceAllString(n.Value, "x")) {
		return d.Errorf(n, "directory can have only {node}: to sort lines into files, write {file: 'out/{json:app}/{date}.jsonl'}")
	}
	return refuseURL(d, n, "directory")
}
