package cluster_test

// A testCase is a kind of workload that fills a disk.
type testCase struct {
	name string
	// kind is that of the writers, as their owner knows them.
	kind string
	// writers are their names, in the order in which their pods fill the disk. A name that comes
	// twice has two such pods; all later pods are harmless.
	writers []string
	// never and onFailure name the pods' restartPolicy; without either it is Always.
	never, onFailure bool
	// exitsZero says that a writer answers SIGTERM with exit code 0. Others ignore it.
	exitsZero bool
	// failurePolicy gives a Job a podFailurePolicy that does not count disruptions.
	failurePolicy bool
	// freeNode lets the writer's later pods run on a second node, too.
	freeNode bool
}

func cases() []testCase {
	one := []string{"writer"}
	return []testCase{
		{name: "deployment", kind: "Deployment", writers: one},
		{name: "two-deployments", kind: "Deployment", writers: []string{"first", "second"}},
		{name: "job", kind: "Job", writers: one, never: true},
		{name: "job-exit-0", kind: "Job", writers: one, never: true, exitsZero: true},
		{name: "job-policy", kind: "Job", writers: one, never: true, failurePolicy: true},
		{name: "job-policy-exit-0", kind: "Job", writers: one, never: true, failurePolicy: true, exitsZero: true},
		{name: "job-on-failure-exit-0", kind: "Job", writers: one, onFailure: true, exitsZero: true},
		{name: "job-free-node", kind: "Job", writers: one, never: true, freeNode: true},
		{name: "cronjob", kind: "CronJob", writers: one, never: true},
		{name: "statefulset-budget", kind: "StatefulSet", writers: one},
		{name: "daemonset", kind: "DaemonSet", writers: []string{"writer", "writer"}},
		{name: "pod", kind: "Pod", writers: one},
		{name: "pod-never", kind: "Pod", writers: one, never: true},
		{name: "custom-controller", kind: "Step", writers: one, never: true},
	}
}

// ends says whether a harmless pod of the writer ends by itself.
func (c testCase) ends() bool { return c.never || c.onFailure }

// isJob says whether the writer's pods belong to a Job.
func (c testCase) isJob() bool { return c.kind == "Job" || c.kind == "CronJob" }
