package api

// An error from a program, an endpoint or a database may quote a key or a record, and weir cannot tell whether it does.
// Every JSON value that an open route sends therefore passes withholdText, which works by default deny: a client
// without a token gets a string only if this file lists its field as public. All other strings become Withheld, or the
// public form of their sentence, which names the role and the kind of failure.

import (
	"cmp"
	"context"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// Withheld replaces text that the client may not read.
const Withheld = "the details need a token"

// publicFields lists the JSON fields that hold only names, identifiers and weir's own words. An entry applies to every
// type, unless it starts with the name of one.
var publicFields = strings.Fields(`
	id name cluster log_id leader voters voters_there node nodes silent dead_nodes addr address url peer peer_addr relay
	machine zone tags version state_hash owner backup candidate down volatile can
	pipeline graph role roles failing_roles skipped phases job_type job next from to key paused ending cron
	partition stranded held_by file edited_modules state kind cause phase unit time for path not_running_codes
	no_copy remedy advice waiting obstacle what idle
	Election.reason Recovery.notes SickDisk.text RejectedRequests.text RoleCode.text RunningFile.text Watermark.text
	Problem.type Problem.title Problem.detail`)

// tokenScopeKey is the context key that marks a request whose client may not read all text. Its value is the one
// pipeline whose text the client's token may read, or "" if there is no token.
type tokenScopeKey struct{}

// withholdText returns v, or a copy without the text that the client of the request may not read.
func withholdText(ctx context.Context, v any) any {
	scope, isLimited := ctx.Value(tokenScopeKey{}).(string)
	if !isLimited || v == nil {
		return errorToProblem(v)
	}
	if e, ok := v.(*Error); ok && e.PublicText != "" {
		v = &Error{Status: e.Status, Exit: e.Exit, Text: e.PublicText}
	}
	v = errorToProblem(v)
	if p, ok := v.(Problem); ok && p.Status == http.StatusInternalServerError { // any error may have caused it
		p.Detail = Withheld
		v = p
	}
	return publicCopy(reflect.ValueOf(v), scope, Withheld).Interface()
}

// publicCopy returns a deep copy of v, in which replacement stands for each string that is not in a struct. If
// replacement is "", such strings stay. Structs that belong to the pipeline scope stay as they are.
func publicCopy(v reflect.Value, scope, replacement string) reflect.Value {
	out := reflect.New(v.Type()).Elem()
	switch kind := v.Kind(); {
	case v.IsZero():
	case kind == reflect.String:
		out.SetString(cmp.Or(replacement, v.String()))
	case kind == reflect.Pointer:
		out.Set(publicCopy(v.Elem(), scope, replacement).Addr())
	case kind == reflect.Interface:
		out.Set(publicCopy(v.Elem(), scope, replacement))
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8: // a body or raw JSON, which is left out
	case kind == reflect.Slice:
		out.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			out.Index(i).Set(publicCopy(v.Index(i), scope, replacement))
		}
	case kind == reflect.Map: // The keys are names.
		out.Set(reflect.MakeMap(v.Type()))
		for key, value := range v.Seq2() {
			out.SetMapIndex(key, publicCopy(value, scope, replacement))
		}
	case kind == reflect.Struct && (scope == "" || pipelineOf(v.Interface()) != scope):
		out.Set(v)
		for field, value := range v.Fields() {
			if field.IsExported() {
				name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
				out.FieldByIndex(field.Index).Set(publicCopy(value, scope, replacementFor(v, name)))
			}
		}
	default:
		out.Set(v)
	}
	return out
}

// pipelineOf returns the pipeline that a part of a response describes, or "".
func pipelineOf(part any) string {
	switch part := part.(type) {
	case Pipeline:
		return part.Name
	case Limit:
		return part.Pipeline
	case Event:
		if part.Kind == "pipeline" || part.Kind == "health" {
			return part.Name
		}
	}
	return ""
}

// replacementFor returns what replaces the strings in a JSON field of a struct, or "" if they are public.
func replacementFor(owner reflect.Value, field string) string {
	if slices.Contains(publicFields, field) || slices.Contains(publicFields, owner.Type().Name()+"."+field) {
		return ""
	}
	if field != "text" && field != "reason" {
		return Withheld
	}
	var sentence string
	switch owner := owner.Interface().(type) {
	case Pipeline:
		sentence = owner.PublicReason
	case Event:
		sentence = owner.PublicText
	case Limit:
		sentence = owner.publicText()
	case SickNode:
		sentence = owner.PublicText()
	case RoleLag:
		sentence = withholdSuffix(owner.Text, owner.Error)
	}
	return cmp.Or(sentence, Withheld)
}

// PublicText returns Text without the evidence.
func (n SickNode) PublicText() string { return withholdSuffix(n.Text, n.Evidence) }

// withholdSuffix replaces the quotation with which a sentence ends.
func withholdSuffix(sentence, quotation string) string {
	if quotation == "" {
		return sentence
	}
	if start, ok := strings.CutSuffix(sentence, quotation); ok {
		return start + Withheld
	}
	return Withheld
}

// publicText returns Text without what it may quote: an error, or a filter with the values of its variables.
func (l Limit) publicText() string {
	switch l.Cause {
	case CauseFailed, CauseUnknown:
		return cmp.Or(l.PublicReason, "the cause is not known: "+Withheld) + "."
	case CauseRetry:
		return l.Role + " limits it. It fails, and tries again: " + Withheld + "."
	case CauseStoreAway:
		return l.Role + " limits it. It cannot write: " + Withheld + "."
	}
	return strings.Replace(strings.Replace(l.Text, l.Lags, "", 1), l.FilterHint, "", 1)
}
