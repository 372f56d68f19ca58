package cgroup

var (
	OpenRoot  = openRoot
	CloseRoot = closeRoot
	Check     = check

	MakeDefaultParent   = Hierarchy.makeDefaultParent
	RemoveDefaultParent = Hierarchy.removeDefaultParent
)

// V1 is a hierarchy of version 1 with these controllers.
func V1(root string, controllers ...string) Hierarchy {
	return Hierarchy{Mountpoint: Mount + "/" + controllers[0], Root: root, FSType: "cgroup", options: controllers}
}
