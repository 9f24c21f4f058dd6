// The text of `meshctl --help`. It fits a terminal of 80 by 24 characters.

/** Every top-level command, by the task that it serves. */
export const commandsByTask: Readonly<Record<string, readonly string[]>> = {
  'Run applications': ['stack', 'service', 'image', 'secret', 'config', 'network'],
  'Publish them': ['edge', 'route', 'cert', 'ingress', 'address', 'access'],
  'Keep their data': ['volume', 'backup'],
  'Look at them': ['dashboard', 'top', 'tap', 'exec', 'run', 'cp', 'port-forward'],
  'Find problems': ['doctor', 'notify', 'events', 'audit', 'info', 'version'],
  'Manage machines': ['node', 'swarm', 'cluster'],
  'Work remotely': ['user', 'context', 'completion'],
}

const rows = Object.entries(commandsByTask).map(
  ([task, names]) => `  ${task.padEnd(20)}${names.join(', ')}`,
)

export const overview: string = `Usage: meshctl [options] COMMAND

Manage a meshd cluster and its services, with Docker's commands and flags

Commands:
${rows.join('\n')}

Options:
  -H, --host HOST     Daemon at unix://, tcp:// or ssh:// (env MESH_HOST)
  -c, --context NAME  Saved connection to use (env MESH_CONTEXT)
  --tls-dir FOLDER    Client certificate for tcp:// (env MESH_TLS_DIR)
  -v, --version       Show the version of meshctl

Run "meshctl COMMAND --help" for details, and "meshctl doctor" if something is
wrong.
`
