// Package filter implements the filter expressions that Nomad's list endpoints accept.
package filter

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Parse parses a filter expression. An empty expression matches every item.
func Parse(filter string) (Condition, error) {
	if filter == "" {
		return func(object) (bool, error) { return true, nil }, nil
	}
	p := &filterParser{tokens: filterToken.FindAllString(filter, -1)}
	passes := p.or()
	if p.failed || len(p.tokens) > 0 || strings.TrimSpace(filterToken.ReplaceAllString(filter, "")) != "" {
		at := len(filter)
		return nil, fmt.Errorf(`1:%d (%d): no match found, expected: "!=", ".", "==", "[", [ \t\r\n] or [a-zA-Z0-9_/]`, at+1, at)
	}
	return func(item object) (bool, error) {
		encoded, err := json.Marshal(item)
		if err != nil {
			return false, err
		}
		// Decode the item again, so that the conditions see only JSON types.
		var fields object
		if err := json.Unmarshal(encoded, &fields); err != nil {
			return false, err
		}
		return passes(fields)
	}, nil
}

// A filterParser parses expressions such as
//
//	Status == "ready" and not (Meta.rack is empty or NodeClass matches "^gpu")
//
// It does not support the operators "any" and "all", or JSON Pointer selectors such as
// "/Meta/rack".
type filterParser struct {
	tokens []string
	failed bool // whether a syntax error has been found
}

const filterString = "\"[^\"]*\"|`[^`]*`"

var (
	filterToken = regexp.MustCompile(`==|!=|[()]|` + filterString + `|-?\d[\d.]*\b|[a-zA-Z][\w/]*(\.[\w/]+|\[\s*(` + filterString + `)\s*\])*`)
	filterName  = regexp.MustCompile(filterString + `|[\w/]+`)
)

// An object is a JSON object.
type object = map[string]any

// A Condition reports whether an item satisfies an expression or a part of one.
type Condition func(item object) (bool, error)

// next consumes and returns the next token. It returns the empty string after a syntax error, and
// reaching the end of the input counts as one.
func (p *filterParser) next() (token string) {
	if p.failed = p.failed || len(p.tokens) == 0; !p.failed {
		token = p.tokens[0]
		p.tokens = p.tokens[1:]
	}
	return token
}

// accept consumes the next token if it equals token, and reports whether it did.
func (p *filterParser) accept(token string) bool {
	return len(p.tokens) > 0 && p.tokens[0] == token && p.next() == token
}

func (p *filterParser) or() Condition  { return p.sequence("or", p.and) }
func (p *filterParser) and() Condition { return p.sequence("and", p.term) }

// sequence parses one or more conditions that are separated by word, which is "and" or "or". The
// resulting Condition stops evaluating them as soon as its result is known.
func (p *filterParser) sequence(word string, part func() Condition) Condition {
	first := part()
	if !p.accept(word) {
		return first
	}
	rest := p.sequence(word, part)
	return func(item object) (bool, error) {
		if ok, err := first(item); err != nil || ok == (word == "or") {
			return ok, err
		}
		return rest(item)
	}
}

func (p *filterParser) term() Condition {
	switch {
	case p.accept("not"):
		return not(p.term())
	case p.accept("("):
		inner := p.or()
		p.failed = !p.accept(")") || p.failed
		return inner
	}
	return p.comparison()
}

func not(c Condition) Condition {
	return func(item object) (bool, error) {
		ok, err := c(item)
		return !ok, err
	}
}

func (p *filterParser) comparison() Condition {
	field := p.next()
	is := p.accept("is")
	negated := p.accept("not")
	var test func(value any, operand string) (bool, error)
	operand := ""
	switch {
	case is && p.accept("empty"):
		test = isEmpty
	case is && p.accept("nil"):
		test = func(value any, _ string) (bool, error) { return value == nil, nil }
	case is:
		p.failed = true
	case p.accept("in"):
		test = contains
		operand = field
		field = p.next()
	case p.accept("contains"):
		test = contains
		operand = p.next()
	case p.accept("matches"):
		test = matches
		operand = p.next()
	case !negated && p.accept("!="):
		test = isEqual
		operand = p.next()
		negated = true
	case !negated && p.accept("=="):
		test = isEqual
		operand = p.next()
	default:
		p.failed = true
	}
	path := filterName.FindAllString(field, -1)
	p.failed = p.failed || len(path) == 0
	found := func(item object) (bool, error) {
		value, err := lookUp(item, path)
		if err != nil {
			return false, err
		}
		return test(value, unquoted(operand))
	}
	if negated {
		return not(found)
	}
	return found
}

// unquoted returns the value of a string, which has Go's escapes, or any other token as it is.
func unquoted(text string) string {
	if value, err := strconv.Unquote(text); err == nil {
		return value
	}
	return strings.Trim(text, "\"`")
}

// lookUp returns the value at path, such as Meta.rack. If only the last key of a nested path is
// missing, the value is nil. Any other missing key is an error.
func lookUp(item object, path []string) (any, error) {
	var value any = item
	for i, name := range path {
		object, _ := value.(object)
		var ok bool
		if value, ok = object[unquoted(name)]; !ok && (i == 0 || i < len(path)-1) {
			kind := ""
			if i == 0 {
				kind = ": struct field with name"
			}
			return nil, fmt.Errorf("error finding value in datum: /%s at part %d: couldn't find key%s %q", strings.Join(path, "/"), i, kind, name)
		}
	}
	return value, nil
}

func isEqual(value any, operand string) (bool, error) {
	switch value := value.(type) {
	case nil:
		return false, nil
	case string:
		return value == operand, nil
	case bool:
		want, err := strconv.ParseBool(operand)
		return value == want, err
	case float64:
		want, err := strconv.ParseFloat(operand, 64)
		return value == want, err
	}
	return false, errors.New("unable to find suitable primitive comparison function for matching")
}

func isEmpty(value any, _ string) (bool, error) {
	switch v := reflect.ValueOf(value); v.Kind() {
	case reflect.Invalid:
		return true, nil
	case reflect.String, reflect.Slice, reflect.Map:
		return v.Len() == 0, nil
	}
	return false, fmt.Errorf("cannot perform is-empty operations on type %T", value)
}

func contains(value any, operand string) (bool, error) {
	switch value := value.(type) {
	case nil:
		return false, nil
	case string:
		return strings.Contains(value, operand), nil
	case []any:
		return slices.Contains(value, any(operand)), nil
	case object:
		_, ok := value[operand]
		return ok, nil
	}
	return false, fmt.Errorf("cannot perform in/contains operations on type %T", value)
}

func matches(value any, operand string) (bool, error) {
	text, ok := value.(string)
	if !ok && value != nil {
		return false, fmt.Errorf("value of type %T is not convertible to []byte", value)
	}
	pattern, err := regexp.Compile(operand)
	if err != nil {
		return false, fmt.Errorf("failed to compile regular expression %q: %v", operand, err)
	}
	return ok && pattern.MatchString(text), nil
}
