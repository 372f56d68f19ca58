package hostfiles

import (
	"errors"
	"path"
	"regexp"
	"strings"
)

var errAudit = errors.New("audit logs and records of logins are never deleted")

// auditPath matches the paths of audit logs and of the records of logins, which often have to be kept.
var auditPath = regexp.MustCompile(`(?i)audit|(^|/)((secure|sudo|[bw]tmp)\b|auth([-_.][-_.0-9]+)?\.log)[^/]*$|(^|/log/)(account|sudo-io)(/|$)`)

// isAudit says that no pattern allows the deletion of a file. The core dump of an auditing program is no record.
func isAudit(file string) bool {
	if strings.Contains(path.Base(file), ".journal") && AuditJournal(path.Dir(file)) {
		return true
	}
	return auditPath.MatchString(file) && !strings.HasPrefix(path.Base(file), "core.") && path.Ext(file) != ".crash"
}

// apiServerPath matches further names under which such logs are kept, above all those of the API server.
var apiServerPath = regexp.MustCompile(`(?i)apiserver|(^|/)(kube|(secure|sudo|account)\b)`)

// otherComponents matches the parts of Kubernetes that write no audit log.
var otherComponents = regexp.MustCompile(`kubelet|kube-(proxy|scheduler|controller-manager)`)

// mayBeAudit says that a path below /var/log needs an operator's pattern at least.
func mayBeAudit(name string) bool {
	return auditPath.MatchString(name) || apiServerPath.MatchString(otherComponents.ReplaceAllString(name, "component"))
}

// AuditJournal says whether a folder of journals is that of a namespace for auditing, such as MACHINE-ID.audit.
func AuditJournal(folder string) bool {
	_, namespace, _ := strings.Cut(path.Base(folder), ".")
	return mayBeAudit(namespace)
}
