// What operators and visitors do to a node in the sites benchmark. A change ends when a visitor sees it.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { sleep } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { runClient, timeoutMs, type SiteNode } from './site-nodes.ts'
import { hostsOf, namespaceLabel, redirectedPath, serviceSpecs, stackFile } from './stacks.ts'

/** The only stack of `grow` that has containers. */
const runningStack = 's0'
/** The sites of the stack `new`, which the rows deploy and change. */
const [webHost, apiHost] = hostsOf('new')
const parallelClients = 6
const visitIntervalMs = 500
/** The wait for the daemon's check of the host, which follows a change of containers by 4 s. */
const hostCheckDelayMs = 4500

const until = (attempt: () => Promise<void>): Promise<void> =>
  eventually(attempt, timeoutMs, visitIntervalMs)

/** Gives a new node an even number of sites, and then visits every site once. */
export async function grow(node: SiteNode, sites: number): Promise<void> {
  const stacks = Array.from({ length: sites / 2 }, (_, at) => `s${at}`)

  // Stacks are added much more quickly while the edge is disabled.
  await inParallel(stacks, (name) => addStack(node, name))
  await node.addCertificates([webHost, apiHost, ...stacks.flatMap(hostsOf)])
  if (node.side !== 'swarm') await runClient(node, 'edge', 'enable')

  await inParallel(stacks, async (name) => {
    const [path, status] = name === runningStack ? ['/', 200] : [redirectedPath, 302]
    for (const host of hostsOf(name)) await until(() => node.visitors.visit(host, path, status))
  })
  await sleep(hostCheckDelayMs)
}

async function addStack(node: SiteNode, name: string): Promise<void> {
  const stack = { name, replicas: name === runningStack ? 1 : 0, side: node.side } as const
  const Labels = namespaceLabel(stack)
  const network = { Name: `${name}_default`, Driver: 'overlay', Labels }
  const secret = { Name: `${name}_key`, Data: btoa(name), Labels }

  await node.api.call('POST', '/networks/create', network)
  const { ID } = JSON.parse(await node.api.call('POST', '/secrets/create', secret)) as {
    ID: string
  }
  for (const spec of serviceSpecs(stack, ID)) await node.api.createService(spec)
}

async function inParallel(
  stacks: readonly string[],
  work: (stack: string) => Promise<void>,
): Promise<void> {
  const remaining = stacks.values()
  const clients = Array.from({ length: parallelClients }, async () => {
    for (const stack of remaining) await work(stack)
  })
  await Promise.all(clients)
}

/** Deploys the stack `new`, and waits until its three routers answer. */
async function deploy(node: SiteNode): Promise<void> {
  const file = join(node.dir, 'stack.yml')
  const secret = join(node.dir, 'secret')
  writeFileSync(secret, 'correct horse')
  writeFileSync(file, stackFile({ name: 'new', replicas: 1, side: node.side }, secret))

  await runClient(node, 'stack', 'deploy', '--resolve-image=never', '-c', file, 'new')
  await until(async () => {
    await node.visitors.visit(webHost)
    await node.visitors.visit(apiHost)
    await node.visitors.visit(webHost, '/admin', 401)
  })
}

/** Deploys the stack `new` where it does not exist, and also waits for the check of the host. */
export async function deployAnew(node: SiteNode): Promise<void> {
  await deploy(node)
  await sleep(hostCheckDelayMs)
}

/** Deploys the unchanged stack `new` ten times, because the kernel counts CPU time in steps of 10 ms. */
export async function deployUnchanged(node: SiteNode): Promise<void> {
  for (let count = 0; count < 10; count++) await deploy(node)
}

/** Removes the stack `new`, and waits until its routes and the engine's network are gone. */
export async function undeploy(node: SiteNode): Promise<void> {
  // Swarm may refuse to remove a network whose tasks are still stopping.
  await until(async () => {
    await runClient(node, 'stack', 'rm', 'new')
  })
  await until(async () => {
    await node.visitors.visit(webHost, redirectedPath, 404)
    assert.equal(await node.engine.docker('network', 'ls', '-q', '-f', 'name=new_default'), '')
  })
  await sleep(hostCheckDelayMs)
}

/** The commands that are measured for their stalls, by row. They need meshd and the stack `new`. */
export const commands: Readonly<Record<string, (node: SiteNode) => Promise<void>>> = {
  'change-label': async (node) => {
    const rule = `Host(\`${webHost}\`) && (PathPrefix(\`/admin\`) || Path(\`/private\`))`
    await updateWeb(node, '--detach', `--label-add=traefik.http.routers.new-admin.rule=${rule}`)
    await until(() => node.visitors.visit(webHost, '/private', 401))
  },
  'replace-task': async (node) => {
    await updateWeb(node, '--quiet', '--update-monitor=1s', '--force')
    await until(() => node.visitors.visit(webHost))
    await sleep(hostCheckDelayMs)
  },
  certificate: async (node) => {
    const host = `${crypto.randomUUID()}.test`
    await node.addCertificates([host])
    await until(() => node.visitors.visit(host, '/', 404))
  },
  'service-ls': async (node) => assert.match(await runClient(node, 'service', 'ls'), /new_web/),
  access: async (node) => assert.match(await runClient(node, 'access'), /new_web/),
  'route-ls': async (node) => assert.match(await runClient(node, 'route', 'ls'), /new-admin/),
  doctor: async (node) => {
    // The exit code depends on the findings, and these hosts are in no DNS.
    const { stdout, stderr } = await node.client('doctor', '--format=json')
    assert.ok(stdout !== '' && (JSON.parse(stdout) as DoctorReport).Nodes[0]?.IsChecked, stderr)
  },
  scrape: (node) => node.visitors.scrape(),
}

const updateWeb = (node: SiteNode, ...flags: string[]): Promise<string> =>
  runClient(node, 'service', 'update', '--no-resolve-image', ...flags, 'new_web')

/** Sends two visitors a second to the running sites. The rate is fixed, so a slow node gets as many as a fast node. */
export async function trickle(node: SiteNode, windowMs: number): Promise<void> {
  const [web, api] = hostsOf(runningStack)
  const visits = Array.from({ length: Math.ceil(windowMs / visitIntervalMs) }, async (_, turn) => {
    await sleep(turn * visitIntervalMs)
    await node.visitors.visit(turn % 2 === 0 ? web : api)
  })
  await Promise.all([sleep(windowMs), ...visits])
}
