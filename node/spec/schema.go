package spec

// The JSON Schema of the file. It knows each key and the shape of its value; which keys go together is left to Parse. Pure.

import (
	"bytes"
	"encoding/json"
	"maps"
)

// schema is a JSON Schema of draft 7, which all editors know.
type schema map[string]any

type properties map[string]schema

// Schema returns the JSON Schema of pipeline files, for editors. A file that it accepts may still be wrong: Parse has the last word.
func Schema() []byte {
	file := objectOf(properties{
		"pipeline":   textValue.says("The name of the pipeline: letters, digits, - and _."),
		"graph":      textValue.says("Where records flow, as in a -> b, c -> d. Several chains are parted by ; or by lines."),
		"record-max": textValue.says("The most that a line or a whole file may hold, as in 4MiB (default: 1MiB)."),
		"files":      oneOrListOf(textValue).says("Files that travel to other nodes with the programs, as in [model.bin, 'lib/**']."),
		"roles":      mapOf(roleSchema()).says("What each role of the graph does."),
		"edges":      mapOf(edgeSchema()).says("How records pass an edge, which is named as in a -> b."),
	}, "pipeline", "graph", "roles")
	file["$schema"], file["title"] = "http://json-schema.org/draft-07/schema#", "weir pipeline"
	file["patternProperties"] = properties{"^x-": {"description": "Shared settings, for aliases to refer to. weir ignores this key."}}
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	_ = encoder.Encode(file) // these can be encoded
	return out.Bytes()
}

var (
	textValue = schema{"type": []string{"string", "number", "boolean"}} // a number keeps its spelling
	trueValue = schema{"const": true}
	boolValue = schema{"type": "boolean"}
)

func (s schema) says(description string) schema {
	s = maps.Clone(s)
	s["description"] = description
	return s
}

func objectOf(p properties, required ...string) schema {
	s := schema{"type": "object", "properties": p, "additionalProperties": false}
	if len(required) > 0 {
		s["required"] = required
	}
	return s
}

func mapOf(value schema) schema      { return schema{"type": "object", "additionalProperties": value} }
func listOf(item schema) schema      { return schema{"type": "array", "items": item, "minItems": 1} }
func anyOf(forms ...schema) schema   { return schema{"anyOf": forms} }
func wordOf(words ...string) schema  { return schema{"enum": words} }
func oneOrListOf(item schema) schema { return anyOf(item, listOf(item)) }

// numberFrom is a whole number. To most editors 1_000 is a string.
func numberFrom(low int) schema {
	return schema{"type": []string{"integer", "string"}, "minimum": low, "pattern": "^[0-9_]+$"}
}

func roleSchema() schema {
	return objectOf(properties{
		"tap":  tapSchema().says("Where records come from."),
		"sink": sinkSchema().says("Where records end."),
		"exec": listOf(textValue).says("A program and its arguments, run without a shell."),
		"sh":   textValue.says("A command for sh -c."),
		"env":  mapOf(textValue).says("Environment variables for the role's program. A value may use ${NAME}."),
		"http": endpointSchema().says("An endpoint that gets each record. Its answer goes on."),
		"go":   textValue.says("The name of a Go function. Only a program that has it can serve the role."),

		"files": oneOrListOf(textValue).says("Files that travel to other nodes with the role's program."),

		"jq":    textValue.says("A jq filter for each line. Put it in single quotes."),
		"raw":   boolValue.says("Whether jq writes strings without quotes, as jq -r does."),
		"route": mapOf(textValue).says("Ports and their jq filters. A line leaves by the first port whose filter holds."),
		"parse": anyOf(textValue, objectOf(properties{
			"format":  textValue.says("The name of a format."),
			"regex":   textValue.says("A regular expression whose named groups become fields."),
			"fields":  listOf(textValue).says("The names of the fields of a line, in order."),
			"sep":     textValue.says("The text between two fields."),
			"numbers": listOf(textValue).says("The fields that become numbers."),
		})).says("How a line of text becomes a JSON object."),
		"aggregate": objectOf(properties{
			"by":   mapOf(textValue).says("The fields of a group and their jq filters, as in {url: .url}."),
			"into": mapOf(textValue).says("The fields that are computed for each group, as in {hits: count}."),
		}).says("Groups lines and gives a row for each group."),

		"merge":    wordOf("object", "array", "text", mergeParts).says("How the parts of a record from several branches become one."),
		"conflict": wordOf("last", "fail").says("What a merge does where two branches change one field (default: last)."),
		"wait":     wordOf("all", "any").says("Whether a merge needs a part from every branch (default: all)."),
		"sep":      textValue.says("The text between the parts of merge: text (default: a newline)."),
		"timeout":  textValue.says("How long a merge waits for a branch after the first one, as in 30s."),
		"order":    wordOf("source").says("The role gets records in the order in which the tap read them."),

		"mode":     wordOf("each", "line", "frame", "whole").says("How the program runs: for each record, staying for lines or frames, or once over all."),
		"every":    textValue.says("The period of mode: whole or of an aggregate, as in 1m."),
		"zone":     textValue.says("The time zone by whose clock the periods of every begin (default: UTC)."),
		"procs":    numberFrom(1).says("How many processes a node runs at once (default: one for each CPU)."),
		"ok":       listOf(numberFrom(0)).says("The exit codes that ack a record. 0 always does."),
		"deadline": textValue.says("How long a program may show no sign of progress, as in 1m."),
		"output":   wordOf("replace", "merge").says("Whether an answer replaces the document or goes into it (default: replace)."),
		"under":    textValue.says("The field that an answer becomes, with output: merge."),
		"requires": listOf(textValue).says("The fields without which a document is a dead letter."),
		"rate":     textValue.says("The most that all nodes of the role take together, as in 200/s, 10/m or 1000/h."),

		"nodes":    numberFrom(1).says("How many nodes weir up starts for the role (default: 1)."),
		"needs":    oneOrListOf(textValue).says("The tags that a node must have to serve the role."),
		"capacity": numberFrom(1).says("How many records a node works on at once."),
		"attempts": numberFrom(1).says("How often a record may fail before it is a dead letter (default: 3)."),
		"backoff":  textValue.says("The first pause between two attempts and the longest, as in 1s..10m."),
		"send":     wordOf("copy", "split").says("Whether a record goes to all roles downstream or to one of them (default: copy)."),

		"records":  wordOf("line", "block", "file").says("What one record is: a line, many lines or a whole file."),
		"origin":   trueValue.says("Each record of the tap has headers that say where it comes from."),
		"shared":   trueValue.says("All nodes of the tap see the same files, and divide them."),
		"takeover": textValue.says("How long the nodes of a shared tap wait for one that does not answer (default: 10s), or never."),
	})
}

func tapSchema() schema {
	return anyOf(wordOf("stdin", "put", "jobs"), objectOf(properties{
		"file":      textValue.says("A file to read."),
		"follow":    trueValue.says("Reads the lines of the file as they are written, through rotation."),
		"glob":      oneOrListOf(textValue).says("The files that match a pattern. ** is any number of directories."),
		"directory": textValue.says("All files of a directory."),
		"watch":     trueValue.says("Keeps running, and reads each new file of the glob or the directory, or each new object."),
		"csv":       anyOf(trueValue, csvSchema()).says("Reads rows of CSV as JSON objects."),
		"stdin":     trueValue.says("Reads standard input."),
		"put":       trueValue.says("Takes what weir put brings."),
		"exec":      listOf(textValue).says("A program and its arguments. The tap reads the lines that it prints."),
		"sh":        textValue.says("A command for sh -c. The tap reads the lines that it prints."),
		"http": anyOf(textValue, objectOf(properties{
			"listen": textValue.says("The address to listen on, as in ':8080' or '10.0.0.1:8080'."),
			"path":   textValue.says("The path of the requests."),
		}, "listen")).says("An address. The body of each POST to it is a record."),
		"redis": objectOf(properties{
			"url":    textValue.says("The server, as in redis://HOST:6379/0."),
			"stream": textValue.says("The name of the stream."),
			"field":  textValue.says("The field of an entry that is the record."),
		}, "url", "stream").says("Reads the entries of a Redis stream."),
		"s3":       s3TapSchema(),
		"kafka":    kafkaTapSchema(),
		"postgres": postgresTapSchema(),
		"generate": objectOf(properties{
			"records": numberFrom(0).says("How many lines (default: without end)."),
			"size":    textValue.says("The size of a line, as in 1KiB (default: 128)."),
			"rate":    numberFrom(0).says("How many lines a second (default: as many as are taken)."),
		}).says("Makes lines up."),
		"jobs": objectOf(properties{
			"max":     numberFrom(1).says("How many jobs may be open at once."),
			"bytes":   textValue.says("How much the open jobs may hold together, as in 1MiB."),
			"history": numberFrom(1).says("How many jobs are kept after their end."),
			"timeout": textValue.says("How long a job may take, as in 5m."),
			"partial": trueValue.says("A result is enough, though a part of the job failed."),
		}).says("Takes the jobs that weir submit brings."),
	}))
}

func csvSchema() schema {
	return objectOf(properties{
		"sep":      textValue.says("The character between two fields, or tab (default: detected)."),
		"skip":     numberFrom(0).says("How many lines are above the table."),
		"encoding": textValue.says("The encoding of a file without a byte order mark, as in windows-1252 (default: UTF-8)."),
		"names":    listOf(textValue).says("The names of the columns, where no row has them."),
		"numbers":  listOf(textValue).says("The columns that are numbers instead of strings."),
		"decimal":  wordOf(",", ".").says("The decimal mark of the columns in numbers (default: a point)."),
		"quotes":   wordOf("backslash", "none").says("How a quote within quotes is written, or that quotes mean nothing (default: it is doubled)."),
		"ragged":   wordOf("fill", "skip").says("What becomes of a row with another number of fields (default: it is refused)."),
	})
}

func sinkSchema() schema {
	table := func(where string, says string) schema {
		return objectOf(properties{
			where:     textValue.says(says),
			"table":   textValue.says("The name of the table."),
			"columns": mapOf(textValue).says("What each column has: body, header:NAME or json:FIELD."),
			"upsert":  oneOrListOf(textValue).says("The columns of the unique key. A line updates the row of its key."),
		}, where, "table")
	}
	return anyOf(wordOf("stdout", "discard", "result"), objectOf(properties{
		"file":      textValue.says("A file to write. {node} is the node, and with rotate {date} is the day and {n} a number; .gz and .zst are compressed."),
		"header":    textValue.says("The first line of each file, such as the column names of a CSV."),
		"rotate":    rotateSchema().says("When the sink begins its next file. The name needs {n} to tell the files apart."),
		"append":    boolValue.says("Whether the sink writes behind what the file holds."),
		"directory": textValue.says("A directory in which each record becomes a file."),
		"name":      textValue.says("How the files of the directory are named, as in '{stem}.jpg'."),
		"stdout":    trueValue.says("Writes standard output."),
		"discard":   trueValue.says("Forgets all records."),
		"result":    trueValue.says("Gives the record to who submitted the job."),
		"exec":      listOf(textValue).says("A program and its arguments. It runs for each batch of lines."),
		"sh":        textValue.says("A command for sh -c. It runs for each batch of lines."),
		"http":      endpointSchema().says("An endpoint that gets each record."),
		"postgres":  table("url", "The database, as in postgres://USER:${PASSWORD}@HOST/DB.").says("Makes each line a row in Postgres."),
		"s3":        s3SinkSchema(),
		"kafka":     kafkaSinkSchema(),
		"sqlite":    table("file", "The file of the database.").says("Makes each line a row in SQLite."),
		"redis": objectOf(properties{
			"url":    textValue.says("The server, as in redis://HOST:6379/0."),
			"stream": textValue.says("The name of the stream."),
			"maxlen": numberFrom(0).says("About how many entries the stream keeps (default: all)."),
		}, "url", "stream").says("Appends each line to a Redis stream."),
	}))
}

func endpointSchema() schema {
	return anyOf(textValue, objectOf(properties{
		"url":     textValue.says("The URL. {json:FIELD} stands for a field of the record."),
		"method":  textValue.says("GET, HEAD, POST, PUT, PATCH or DELETE (default: POST)."),
		"header":  mapOf(textValue).says("The headers of each request. A value may use ${NAME}."),
		"timeout": textValue.says("How long a request may take (default: 30s)."),
		"dead":    listOf(numberFrom(300)).says("The statuses that make a dead letter of the record."),
		"retry":   listOf(numberFrom(300)).says("The statuses after which the record waits and is sent again."),
	}, "url"))
}

func edgeSchema() schema {
	return objectOf(properties{
		"by": wordOf("any", "record", "key").says("Which node downstream gets a record (default: any)."),
		"key": anyOf(textValue, objectOf(properties{
			"field": numberFrom(1).says("The number of the field, from 1."),
			"sep":   textValue.says("The text between two fields (default: blanks)."),
		}, "field")).says("The key of a record: field:2, json:user.id, header:NAME or line."),
		"lossy": wordOf("newest", "oldest").says("Which record the edge drops instead of applying backpressure."),
		"compress": anyOf(wordOf(compressions...), schema{"const": false}). // to some editors off is false
											says("How records are compressed between nodes (default: auto)."),
	})
}
