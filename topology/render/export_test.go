package render

// These are exported for the tests in package render_test. Those tests cannot be in package render, because
// they import stackconfig, which imports render.
var (
	Detections   = detections
	DetectionOf  = detectionOf
	ErlangFloat  = erlangFloat
	HAProxyQuote = haproxyQuote
	PasswordHash = passwordHash
)

// These are the types of the definitions that nodes import at boot, exported for the same tests.
type (
	DefinitionsFile      = bootDefinitions
	PermissionDefinition = permissionDefinition
	VHostDefinition      = vhostDefinition
)
