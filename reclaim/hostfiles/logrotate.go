package hostfiles

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// mostIncludes bounds the files of logrotate's configuration, which may include each other.
const mostIncludes = 2000

// rotation is what logrotate does with the logs that match a pattern (logrotate(8)).
type rotation struct {
	logs string
	// oldDir is where the rotated files go, absolute or relative to the log's folder.
	oldDir string
	// extension stays last if the log's name has it, addExtension in any case.
	extension, addExtension string
	dated                   bool
	dateFormat, compressExt string
}

// logrotate reads a configuration, as far as it can be read: then less is deleted.
type logrotate struct {
	defaults  rotation
	rotations []rotation
	seen      map[string]bool
}

// readLogrotate returns the rotations of the configuration in a folder, which is /etc on a node.
func readLogrotate(etc string) []rotation {
	l := logrotate{seen: map[string]bool{}}
	l.include(path.Join(etc, "logrotate.conf"))
	l.include(path.Join(etc, "logrotate.d")) // also where the main file is elsewhere
	return l.rotations
}

// tabooName matches the files of a folder that logrotate skips.
var tabooName = regexp.MustCompile(`(,v|~|\.(cfsaved|disabled|swp|rpm(new|orig|save)|(dpkg|ucf|rhn-cfg)-.+))$`)

func (l *logrotate) include(name string) {
	info, err := os.Stat(name)
	if err != nil || l.seen[name] || len(l.seen) >= mostIncludes {
		return
	}
	if l.seen[name] = true; info.IsDir() {
		entries, _ := os.ReadDir(name) //nolint:errcheck // see the type
		for _, e := range entries {
			if !e.IsDir() && !tabooName.MatchString(e.Name()) {
				l.include(path.Join(name, e.Name()))
			}
		}
	} else if info.Mode().IsRegular() && info.Size() <= 1<<20 {
		text, _ := os.ReadFile(name) //nolint:errcheck // the same
		l.parse(string(text))
	}
}

// word matches a quoted text, a brace, or a plain word.
var word = regexp.MustCompile(`"[^"]*"|'[^']*'|[{}]|/[^\s{}]*|[^\s{}=]+`)

func (l *logrotate) parse(text string) {
	var logs []string
	current, inScript := &l.defaults, false
	for line := range strings.Lines(text) {
		words := word.FindAllString(line, -1)
		for i := range words {
			words[i] = strings.Trim(words[i], `"'`)
		}
		if inScript {
			inScript = len(words) == 0 || words[0] != "endscript"
			continue
		}
		for ; len(words) > 0 && !strings.HasPrefix(words[0], "#"); words = words[1:] {
			switch w := words[0]; {
			case w == "{":
				current = new(l.defaults)
			case w == "}":
				for _, current.logs = range logs {
					l.rotations = append(l.rotations, *current)
				}
				current, logs = &l.defaults, nil
			case path.IsAbs(w) && current == &l.defaults:
				logs = append(logs, path.Clean(w))
			case slices.Contains([]string{"prerotate", "postrotate", "firstaction", "lastaction", "preremove"}, w):
				inScript = true
			case len(words) == 1 || words[1] == "}":
				current.set(w, "")
			case w == "include":
				words = words[1:]
				l.include(path.Clean(words[0]))
			default:
				words = words[1:]
				current.set(w, words[0])
			}
		}
	}
}

// set applies a directive, if it changes the names of rotated files.
func (r *rotation) set(directive, value string) {
	switch directive {
	case "olddir", "noolddir":
		r.oldDir = value
	case "extension":
		r.extension = value
	case "addextension":
		r.addExtension = value
	case "dateext", "nodateext":
		r.dated = directive == "dateext"
	case "dateformat":
		r.dateFormat = value
	case "compressext":
		r.compressExt = value
	}
}

// folderFor is where the rotated files of the logs in a folder go.
func (r rotation) folderFor(logs string) string {
	if path.IsAbs(r.oldDir) {
		return path.Clean(r.oldDir)
	}
	return path.Join(logs, r.oldDir)
}

// names matches the names that it gives. The groups are the parts before and after the number or the date.
func (r rotation) names() (*regexp.Regexp, error) {
	stamp := `\.[0-9]{1,4}`
	if r.dated && r.dateFormat == "" {
		stamp = `-20[0-9]{6}(?:[0-9]{2})?` // with the hour for hourly rotation
	} else if r.dated {
		const two = "[0-9]{2}"
		stamp = strings.NewReplacer("%Y", "20"+two, "%m", two, "%d", two, "%H", two, "%M", two, "%S", two, "%V", two, "%s", "[0-9]{10}", "%z", "[-+][0-9]{4}").
			Replace(regexp.QuoteMeta(r.dateFormat))
	}
	q := regexp.QuoteMeta
	return regexp.Compile(`^(.+?)` + stamp + `(` + q(r.extension) + `|` + q(r.addExtension) + `|)(?:` + compressors + `|` + q(r.compressExt) + `)?$`)
}
