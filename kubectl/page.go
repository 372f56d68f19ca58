package kubectl

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// pageData matches the data in the page's HTML, in which no < is left.
var pageData = regexp.MustCompile(`<script type="application/json" id="data">([^<]*)`)

// advisedPage fetches a node's page, and gives it the commands that the plugin's user has.
type advisedPage struct {
	next   http.RoundTripper
	advice gateway.Advice
}

// RoundTrip implements [http.RoundTripper].
func (p advisedPage) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := p.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return nil, err
	}
	switch at := pageData.FindSubmatchIndex(body); {
	case answer.StatusCode != http.StatusOK:
		body = []byte(p.advice.Text(string(body)))
	case r.URL.Path == "/" && at != nil:
		body = bytes.Join([][]byte{body[:at[2]], p.data(body[at[2]:at[3]]), body[at[3]:]}, nil)
	case r.URL.Path == "/data" || r.URL.Path == "/folders":
		body = p.data(body)
	}
	answer.Body, answer.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	answer.Header.Del("Content-Length")
	return answer, nil
}

// data rewrites the texts in the page's JSON. It keeps what it does not know: the node's script may be of another version.
func (p advisedPage) data(text []byte) []byte {
	var all any
	decoder := json.NewDecoder(bytes.NewReader(text))
	if decoder.UseNumber(); decoder.Decode(&all) != nil {
		return text
	}
	changed, err := json.Marshal(p.value("", all))
	if err != nil {
		return text
	}
	return changed
}

func (p advisedPage) value(key string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		for key := range v {
			v[key] = p.value(key, v[key])
		}
	case []any:
		if key == "summary" {
			return p.summary(v)
		}
		for i := range v {
			v[i] = p.value(key, v[i])
		}
	case string:
		if key == "problems" || key == "next" || key == "text" || key == "note" {
			return p.advice.Text(forPage.Replace(v))
		}
	}
	return value
}

// forPage replaces the hints at flags, which a page does not have.
var forPage = strings.NewReplacer(
	"--output json has all", "`cleave status -o json` has all",
	duHint, "",
)

// summary rewrites the verdict, whose lines have a label and a text.
func (p advisedPage) summary(lines []any) (out []map[string]string) {
	var text strings.Builder
	for _, l := range lines {
		fields, _ := l.(map[string]any)      //nolint:errcheck // then it is an empty line
		label, _ := fields["label"].(string) //nolint:errcheck // as above
		body, _ := fields["text"].(string)   //nolint:errcheck // as above
		text.WriteString(gateway.Line{Label: label, Text: forPage.Replace(body)}.String() + "\n")
	}
	for _, l := range p.advice.Report(reportIn(text.String())).Verdict {
		label, body := l.Label, l.Body()
		if l.Sentence { // it still has its label
			label, body, _ = strings.Cut(body, " ")
		}
		out = append(out, map[string]string{"label": label, "text": strings.TrimLeft(body, " ")})
	}
	return out
}
