// The actions of the soak test that recover from a loss, in the steps of the docs. Each has a round of its own.
import { join } from 'node:path'
import type { MachineName } from './cluster.ts'
import type { SoakOperator } from './operator.ts'

/** Runs `whileOff` between a power cut of a machine and its next boot. */
async function withoutPower(
  operator: SoakOperator,
  node: MachineName,
  whileOff = async () => {},
): Promise<void> {
  const machine = operator.cluster.machine(node)
  operator.note(`cutting the power of ${node}`)
  await machine.cutPower()
  await whileOff()
  machine.lan.setPlugged(machine.number, true)
  await machine.boot()
}

/** Loses the home of `blog_data`, and restores the volume elsewhere. The old home then returns. */
export async function failOver(operator: SoakOperator, home: MachineName): Promise<void> {
  const prints = (command: string, isExpected: (out: string) => boolean) =>
    operator.insist(command, async () => {
      const { code, out } = await operator.output(command)
      return code === 0 && isExpected(out.trim())
    })
  await operator.run(`volume move blog_data ${home}`)
  await prints('volume inspect --format {{.Home}} blog_data', (out) => out === home)

  const startMs = Date.now()
  await operator.insist('backup run blog_data')
  await withoutPower(operator, home, async () => {
    // Only the writes to the old home are given up.
    operator.history.restores.push({ service: 'blog_db', startMs, endMs: Date.now() })
    await prints(`node inspect --format {{.Status.State}} ${home}`, (out) => out === 'down')
    await operator.insist('volume restore --yes blog_data')
    await prints('volume inspect --format {{.Home}} blog_data', (out) => out !== home)
  })
}

/** Turns autolock on, reboots a manager, and unlocks that manager. */
export async function rebootLocked(operator: SoakOperator, manager: MachineName): Promise<void> {
  const on = { on: manager }
  const { daemon } = operator.cluster.machine(manager)
  const logStart = daemon.log().length
  const lock = 'cluster update --autolock=true'
  await operator.insist(lock, () => operator.run(lock, on))
  const secret = (await operator.output('swarm unlock-key -q', on)).out.trim()

  // Each manager encrypts its keys after the command has returned.
  const hasEncrypted = async () => daemon.log().includes('keys are now locked', logStart)
  await operator.insist(`${manager} locks its keys`, hasEncrypted)
  await withoutPower(operator, manager)
  const isLocked = async () => (await operator.membership(manager))?.LocalNodeState === 'locked'
  await operator.insist(`${manager} starts locked`, isLocked)
  await operator.insist('swarm unlock', () => operator.run('swarm unlock', { ...on, secret }))
  await operator.insist('cluster update --autolock=false')
}

/** Saves a snapshot, makes three mistakes, and returns to the snapshot. */
export async function returnToSnapshot(operator: SoakOperator, unique: string): Promise<void> {
  const file = join(operator.cluster.dir, unique)
  await operator.insist(`service update --detach --env-add VERSION=${unique} shop_web`)
  await operator.insist(`cluster snapshot save ${file}`)

  await operator.run(`config create ${unique} -`, { input: unique })
  await operator.run('service update --detach --env-add VERSION=mistake shop_web')
  await operator.run('service rm blog_db')

  const sets = { [`config ${unique}`]: '', 'version shop_web': unique }
  const restore = `cluster snapshot restore --yes ${file}`
  await operator.insist(restore, () => operator.run(restore, { sets }))
}
