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

// The types of the rendered definitions.
type (
	DefinitionsFile      = bootDefinitions
	PermissionDefinition = permissionDefinition
	VHostDefinition      = vhostDefinition
)
