// The cost of each command on a stack whose services each have a small volume.
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { formatNumber, type Result } from '../result.ts'
import { MeasuredCluster } from './machines.ts'

/** The runs of a command that changes nothing, after one that fills its code cache. */
const queryRuns = 3
const shippedFiles = 5000
const shippedMegabytes = 20

/**
 * Returns a stack in which only the first service depends on `version`.
 *
 * @param firstMounts - Further mounts of that service.
 */
export function stackOf(count: number, version: number, firstMounts: string[] = []): string {
  const numbers = Array.from({ length: count }, (_, at) => at + 1)
  const serviceOf = (number: number) => ({
    image: 'busybox',
    command: ['sh', '-c', 'echo row >>/data/rows; exec sleep 86400'],
    stop_signal: 'SIGKILL',
    restart: 'always',
    environment: { VERSION: number === 1 ? version : 0 },
    volumes: [`v${number}:/data`, ...(number === 1 ? firstMounts : [])],
    deploy: { update_config: { monitor: '1s' } },
  })
  return stringify({
    services: Object.fromEntries(numbers.map((number) => [`s${number}`, serviceOf(number)])),
    volumes: Object.fromEntries(numbers.map((number) => [`v${number}`, {}])),
  })
}

/**
 * Measures each command once, on a new manager and worker.
 *
 * @param dir - A scratch folder, with a release in `release`.
 */
export async function* measureLargeStack(dir: string, count: number): AsyncIterable<Result> {
  await using scope = new AsyncDisposableStack()
  const cluster = await MeasuredCluster.ofMeshd(join(dir, 'release'), join(dir, 'stack'), scope)
  const project = join(dir, 'project')

  const change = async (name: string, line: string, runs = 1): Promise<Result> => {
    const startedMs = performance.now()
    const beforeMs = cluster.daemonsMs()
    const { clientMs } = await cluster.measure(`$client ${line}`, runs)
    const daemonsMs = (cluster.daemonsMs() - beforeMs) / runs
    const elapsedMs = (performance.now() - startedMs) / runs

    const [client, daemons, elapsed] = [clientMs, daemonsMs, elapsedMs].map(formatNumber)
    const spread = `client + daemons: ${client} + ${daemons} ms; ${elapsed} ms elapsed`
    const value = (clientMs + daemonsMs) / 1000
    return { name, value, unit: 'CPU s', spread }
  }
  const query = async (name: string, line = name): Promise<Result> => {
    await cluster.run(`$client ${line} >/dev/null`)
    return change(name, line, queryRuns)
  }

  // A user connects by TCP, so its deploy ships the project's folders.
  mkdirSync(project)
  const roles = ['reader', 'deployer']
  for (const role of roles) {
    await cluster.run(`$client user add ${role} --role ${role} -o ${project}/${role}`)
  }
  const [asReader, asDeployer] = roles.map(
    (role) => `-H tcp://${cluster.engines[0].address} --tls-dir ${project}/${role}`,
  )
  const file = join(project, 'compose.yaml')
  const deploy = `stack deploy -q --resolve-image never -c ${file} shop`

  writeFileSync(file, stackOf(count, 1))
  yield await change('the first deploy', deploy)
  yield await query('a deploy without a change', deploy)
  writeFileSync(file, stackOf(count, 2))
  yield await change('the first change of one service', deploy)
  writeFileSync(file, stackOf(count, 3))
  yield await change('the next change', deploy)
  yield await change('stack rollback --data', 'stack rollback --data -q --yes shop')
  yield await change('stack stop', 'stack stop -q shop')
  yield await change('stack start', 'stack start -q shop')

  await cluster.run(`mkdir ${project}/site; cd ${project}/site
    head -c ${shippedMegabytes * 750_000} /dev/urandom | base64 -w 0 | split -a 4 -b ${(shippedMegabytes * 1e6) / shippedFiles}`)
  writeFileSync(file, stackOf(count, 4, ['./site:/site:ro']))
  const shipping = `a deploy that ships ${shippedMegabytes} MB in ${shippedFiles} files`
  yield await change(shipping, `${asDeployer} ${deploy}`)
  yield await query('that deploy without a change', `${asDeployer} ${deploy}`)

  const copies = await cluster.run('$client volume inspect shop_v2')
  const point = /n\d\/restore-point\/\w+/.exec(copies)?.[0]
  yield await change('volume restore --from', `volume restore shop_v2 --from ${point} --yes`)

  // The first backups and their trial restores start by themselves.
  await cluster.run(`$client backup target add store node:n1 --schedule '0 0 29 2 *'`)
  yield await change('the first backup run', 'backup run shop')
  await cluster.waitForBackups()
  yield await change('backup run without a change', 'backup run shop')
  await cluster.waitForBackups()

  yield await query('backup ls')
  yield await query('volume ls')
  yield await query('stack ps', 'stack ps shop')
  // The exit code 8 says that it has found an error, which takes the same work.
  yield await query('doctor', 'doctor >/dev/null || [ $? = 8 ]')
  yield await query('service ls of a reader', `${asReader} service ls`)
  yield await query('stack ps of a reader', `${asReader} stack ps shop`)

  yield await change('volume restore STACK --as', 'volume restore shop --as copy --yes')
  yield await change('stack rm', 'stack rm shop')
}
