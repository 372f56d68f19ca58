package record

// Reason says in words why the item's rule picked it.
func (i Item) Reason() string {
	switch i.Rule {
	case "CGC-4", "CGC-10":
		return "its pod has ended"
	case "CGC-6", "GAP-33":
		return "an old instance"
	case "CGC-7":
		return "too many dead containers"
	case "CGC-9":
		return "an empty sandbox"
	case "IGC-11", "IGC-12":
		return "unused for too long"
	case "IGC-17", "IGC-20", "GAP-25":
		return "unused"
	case "GAP-1":
		return "an old log"
	case "GAP-36":
		return "over the log budget"
	case "GAP-45":
		return "of containers that are gone"
	case "GAP-46":
		return "without an owner"
	case "GAP-49":
		return "an old file of the host"
	default:
		return i.Rule // of a later engine
	}
}
