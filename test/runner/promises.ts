/**
 * What meshd promises, with the start of the name of a test that shows it. Most of these tests run real
 * daemons; the others are unit tests or fuzzers. A CI run fails unless each of them has passed.
 * A new feature adds a row; no row leaves to save time.
 */
export const promises: Readonly<Record<string, string>> = {
  'no acknowledged write is lost': 'a killed leader is replaced, and no acknowledged write is lost',
  'a rolling update': 'a start-first update replaces every task and fails no request',
  'a broken release leaves the site up': 'two broken releases in a row, and then a good release',
  'a failed deploy goes back as a whole':
    'a failed deploy returns the site and its worker, and replaces data only when asked',
  'a restart fails no new request': 'an update and a crash of a site with one replica and a volume',
  'a flooded site gets no more than its limit':
    'mesh.max-requests keeps the surplus in the ingress',
  'a page gets its script in an update': 'a page of the old version gets its script',
  'data is kept wherever a Compose file puts it': 'a deploy from elsewhere ships its files',
  "an image's VOLUME is not dropped in silence": "a deploy names an image's own VOLUME",
  'a releaser reads no other stack': "no list has a neighbour's marker",
  'a releaser changes no other stack': 'only the documented fields are free',
  'a releaser has only the listed routes': 'a releaser reaches only the routes that the page lists',
  'scaling down': 'scaling down fails no request',
  'the drain of a node': 'draining a node, and its return, fail no request',
  'the move of a volume': 'a volume moves to another node with its task',
  'the restart of a daemon': 'restarting a daemon after SIGKILL or SIGUSR2 breaks no connection',
  'a short outage': 'a short outage of a node ends no connection and no task',
  'an overload ends by itself': 'a cluster that was starved of CPU time becomes quiet',
  'the loss of a node': 'the tasks of a lost node are rescheduled',
  'a volume has a home and one writer': 'a task starts on its own data',
  'a folder is kept as a volume is': 'a folder has one writer, keeps its task, and returns',
  'the upgrade of a cluster': 'is upgraded node by node without a failed request',
  'machines are added and removed from a laptop':
    'node add and its undo finish after an interruption at any step',
  'a hardened SSH server': 'clients that follow each other share one SSH login',
  'names without a quorum': 'traffic and names continue without quorum',
  'calls between services during an update': 'keep-alive calls survive an update',
  'networks after a reboot': 'a flushed ruleset, an engine restart and a reboot are repaired',
  'secrets after a reboot': 'a task gets its secret again after a reboot',
  'a full disk': 'a full disk rejects changes, still replaces dead tasks',
  autolock: 'restarted managers wait for the unlock key',
  'forced recovery': '--force-new-cluster on one of three managers recovers the same cluster',
  "a manager's own snapshots": 'a restore undoes removals and changes',
  'a verified backup': "the cluster's state is backed up to a node, and verified",
  'backups after a power cut': 'every backup survives a power cut of all nodes just after a prune',
  'a restore': 'a restore replaces the data of a volume by that of its backup',
  'the restore of a stack':
    'a restore replaces the data of a volume by that of its backup, for a whole stack',
  'a failover': "a lost node's volume returns from its backup",
  'a database after the loss of its node':
    "a lost node's PostgreSQL returns with the rows of its backup",
  'one command replaces a lost manager, which then stays stopped':
    'the last machine recovers the cluster with one command, and the lost ones stop',
  "CrowdSec's bans": "CrowdSec's bans are enforced and shown",
  'live requests': 'tap shows the requests of every node',
  'a notification': 'a failed job is reported to a receiver',
  'hosts with only IPv6': 'machines with only IPv6 form a cluster',
  'encryption between nodes': 'a request from node to node is encrypted on the wire',
  "a stack with Traefik's labels": "a stack with Traefik's labels is served on every node",
  'one command replaces Traefik': 'a Compose project behind a real Traefik is moved by one command',
  'routes reach no more than Traefik did': 'imported and default routes reach only the containers',
  'a site moves in from Swarm, and back': 'a stack moves in from a live Swarm and back',
  'a move from Swarm is judged by its sites': 'the stacks go back if a site no longer works',
  'a broken file keeps the last good routes':
    'edge apply --watch follows links and named files, and outlasts a broken file',
  'an explanation agrees with the edge': 'route explain predicts what a real ingress answers',
  'the example stack': 'the example stack is deployed and updated with both CLIs',
  'a container that manages the cluster': 'a stand-alone container sees the cluster',
  'images without a registry': 'a stack is built on each kind of engine',
  'a database loses no write': 'PostgreSQL keeps every confirmed write and never runs twice',
  'the map in Chromium':
    'the map shows traffic, errors and refused calls, and new figures move nothing',
  'the dashboard in Chromium': 'scaling a service in the browser makes its tiles appear',
  'the dashboard shows why a route is slow':
    'the pages of routes name a shadowed route, a slow replica and a slow login',
  'an address is not an identity':
    'no connection goes to the address of a container that has ended',
  'a deploy says what opens': 'a deploy says what opens and closes',
  'the check before a change':
    "a stack with Traefik's labels is served on every node, keeps its login",
  'a move is judged by its sites': 'a lost site fails the move at its deadline',
  'a name has a scope': 'two stacks keep their own routers, middlewares and tasks',
  'the same files give the same routes': 'any order of the same files, with removals and repeats',
  'an unprivileged ingress': 'cannot use the data directory, a unix socket',
  'one source cannot use up a node': 'a node that is nearly full refuses its heaviest source',
  'no request waits behind a download': 'no stream of a tunnel waits for the connection',
  'no packet waits behind a download': 'no flow of the overlay waits for the connection',
  'a bad canary is rolled back, and a site wakes': 'npm start serves on three addresses',
  'a guard of mesh.route fails closed': 'a wrong guard closes the site of a container',
  'a service names its callers': 'mesh.callers admits only the callers that it names',
  'every request is counted once': "the dashboard's totals equal what a client sent",
  'an LXC container': 'a node in an unprivileged container runs overlay networks',
  'a worker behind NAT': 'a worker behind a masquerading router joins and serves',
  'a floating address': 'a floating address survives a move and a power cut of the only manager',
  'the package': 'an upgrade keeps tasks, connections, the settings and the files in use',
}

/** The promises whose test is too slow for CI. A run of the whole long tier fails unless each has passed. */
export const longPromises: Readonly<Record<string, string>> = {
  'the cluster converges without help':
    'after any mix of actions and faults, the cluster converges',
  'the upgrade from the previous release': 'an upgrade from the previous release fails no request',
  'one command replaces the worker of two machines':
    'the shop returns after the loss of the worker',
  'one command replaces the manager of two machines':
    'the shop returns after the loss of the manager',
  'a site on three machines survives the loss of one':
    'loses no confirmed write in a power cut of the machine with every role',
  'data directories stay readable': "a cluster starts on a release's data directories",
  'backups stay readable': "a release's backup restores a volume",
  'snapshots stay readable': "a release's snapshot restores a removed stack",
}

/** Returns the promises that none of the named tests shows. */
export const findUntestedPromises = (passedTests: readonly string[], rows = promises): string[] =>
  Object.entries(rows)
    .filter(([, start]) => !passedTests.some((name) => name.startsWith(start)))
    .map(([promise, start]) => `${promise}: no test named "${start}…" has passed`)
