package file

import (
	"cmp"
	"regexp"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/parquet"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqslice"
)

// NewPartitionedConfig returns the configuration of a partitioned sink, which is one that chooses a file for each line,
// or encodes lines as CSV or Parquet. name is the template for the names of the files. The file sink and the object
// store sink share this code, and the validation below.
func NewPartitionedConfig(name string, env connector.SinkEnv) write.PartitionedConfig {
	// With `hive: true`, columns that appear in directory names such as app=web are left out of the files.
	if env.Hive {
		env.RemoveColumns(write.HiveKeys(env.Dir, name))
	}
	// Template names this node's files. OnAllNodes keeps the placeholder {node}, so that it matches the files of every node.
	cfg := write.PartitionedConfig{SinkEnv: env, Template: env.ExpandNode(name), OnAllNodes: name}
	switch {
	case !connector.IsParquet(name):
	case env.GetsSlices:
		cfg.Encoding = func() connector.FileEncoding { return parquet.NewSliceEncoding(sliceOptions(name, env)) }
	case env.InputTypes:
		cfg.Encoding = func() connector.FileEncoding { return parquet.NewInputEncoding(env.Columns) }
	default:
		cfg.Encoding = func() connector.FileEncoding { return parquet.NewEncoding(env.Columns) }
	}
	if cfg.Encoding != nil { // An earlier run with slices may have left a hidden file.
		cfg.SealingSuffix = pqslice.SealingSuffix
	}
	return cfg
}

func sliceOptions(name string, env connector.SinkEnv) pqslice.SinkOptions {
	o := pqslice.SinkOptions{Columns: env.Columns, KeepsOthers: env.InputTypes, Log: env.Log,
		IsSeries: fileseries.Series{Name: name}.Numbered() && !strings.Contains(name, "{input}")}
	if env.Hive {
		o.Omitted = write.HiveKeys(env.Dir, name)
	}
	return o
}

// CheckPartitionedOptions rejects sink options that do not fit name, the template for the names of the files or objects.
// For example, the key "columns" requires a name that ends in .parquet. n is the sink's mapping in the pipeline file.
func CheckPartitionedOptions(d *configkey.Decoder, n configkey.Node, name string, o *connector.SinkOptions) error {
	for _, c := range o.Columns {
		if err := coltype.CheckType(c.Type); err != nil {
			return d.Errorf(configkey.ValueOf(configkey.ValueOf(n, "columns"), c.Name), "column %s: %v", configkey.Truncate(c.Name), err)
		}
	}
	o.Tabs = o.KeepsLines && fileformat.Of(name) == fileformat.TSV
	keyNodes := configkey.KeyNodes(n)
	switch csvKey := cmp.Or(keyNodes["csv"], keyNodes["header"]); {
	case connector.IsParquet(name) && csvKey != nil:
		return d.Errorf(csvKey, "sink has %s, but its name ends with .parquet: remove one of them", csvKey.Value)
	// Nothing more needs checking for a Parquet name. A name that is not fully known yet, for example because it has a
	// variable without a value, cannot be checked.
	case connector.IsParquet(name), d.IsUnresolved(name):
	case fileformat.Of(name) == fileformat.Parquet:
		return d.Errorf(n, "Parquet is compressed already: end the name with .parquet")
	case o.InputTypes:
		return d.Errorf(keyNodes["types"], "sink has types, which needs a name that ends with .parquet")
	case o.Columns != nil:
		return d.Errorf(keyNodes["columns"], "sink has columns, which needs a name that ends with .parquet: those of CSV go in header")
	}
	if err := o.CheckTime(d, n, name); err != nil {
		return err
	}
	if err := o.CheckHeader(d, n); err != nil {
		return err
	}
	return checkHive(d, n, name, *o)
}

// checkHive validates the key "hive", which omits from the files those columns that appear in directory names such as
// app=web. It rejects the key if that would omit no column, or all of them.
func checkHive(d *configkey.Decoder, n configkey.Node, name string, o connector.SinkOptions) error {
	if !o.Hive || d.IsUnresolved(name) {
		return nil
	}
	columns, remaining := write.HiveKeys(d.Dir, name), o
	remaining.RemoveColumns(columns)
	switch {
	case len(columns) == 0 && !fileseries.HasInput(name): // With {input}, the directories of each input are in the name.
		return d.Errorf(configkey.KeyNodes(n)["hive"], "sink has hive, which needs a directory such as app={json:app} in the name")
	case len(o.Columns) > 0 && len(remaining.Columns) == 0 && !o.InputTypes, o.Header != "" && remaining.Header == "":
		return d.Errorf(configkey.KeyNodes(n)["hive"], "sink has hive, which leaves the files no column: name one that the directories lack")
	}
	return nil
}

var (
	urlSchemeRE = regexp.MustCompile(`^([a-zA-Z][a-zA-Z0-9+.-]+)://`)
	variableRE  = regexp.MustCompile(configkey.VariableSyntax + `|\$\{[^}]*\}`)
)

// rejectURL returns an error if the path of a sink is a URL. The error shows only the scheme, since the rest may
// contain a password.
func rejectURL(d *configkey.Decoder, n configkey.Node, key string) error {
	text, err := d.ExpandedText(n, key)
	if m := urlSchemeRE.FindStringSubmatch(text); m != nil {
		return d.Errorf(n, "%s is a URL (%s), and must be a local path: for a bucket write {s3: 's3://…'}, and for a server {http: URL}",
			key, configkey.Truncate(m[0]))
	}
	return err
}

// checkFileName validates the placeholders, such as {date}, in a file sink's name, and rejects a URL. It checks the name
// as written, with each ${VARIABLE} masked. The expanded name includes the pipeline's directory and the values of
// variables, whose braces could be mistaken for placeholders.
func checkFileName(d *configkey.Decoder, n configkey.Node, _ string) error {
	if err := fileseries.CheckFileName(variableRE.ReplaceAllString(n.Value, "x")); err != nil {
		return d.Errorf(n, "file: %v", err)
	}
	return rejectURL(d, n, "file")
}

// checkDirectoryName rejects URLs, and placeholders other than {node}, in the path of a directory sink.
func checkDirectoryName(d *configkey.Decoder, n configkey.Node, _ string) error {
	// Mask each ${VARIABLE} first, so that its braces are not mistaken for a placeholder.
	if fileseries.HasPerLinePlaceholder(variableRE.ReplaceAllString(n.Value, "x")) {
		return d.Errorf(n, "directory can have only {node}: to sort lines into files, write {file: 'out/{json:app}/{date}.jsonl'}")
	}
	return rejectURL(d, n, "directory")
}
