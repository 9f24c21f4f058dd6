// The actions of the soak test on the stacks `news` and `diary`, which no other action changes. Each action
// must leave its stack at its first version, whatever faults strike meanwhile.
import { exitCodes } from '#clients/meshctl/session/command-error.ts'
import type { ReleaseProgress, ReleaseRecord } from '#model/responses/releases.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import type { SoakOperator } from './operator.ts'

const atFirstVersion = { 'version news_web': '0', 'secret news_web': 'news-0' }
const diaryAtFirstVersion = { 'version diary_db': '0', 'version diary_worker': '0' }

/** Deploys a version of `brokenVersion` until a deploy reports its rollback. A fault may end a deploy's wait. */
export async function deployBroken(operator: SoakOperator, version: string): Promise<void> {
  const deploy = operator.deployCommand('news', version)
  await operator.insist(`the rollback of ${version}`, async () => {
    const { code } = await operator.output(deploy)
    if (code === 0) operator.history.acceptedBrokenVersions.push(version)
    return code === 0 || code === exitCodes.rolledBack
  })
  operator.expect(atFirstVersion)
}

/** Runs `stack rollback` until it succeeds or has nothing to do, as after an attempt that lost its daemon. */
export async function undoLastDeploy(operator: SoakOperator, detach: string): Promise<void> {
  const rollback = `stack rollback ${detach} news`
  await operator.insist(rollback, async () => {
    const { code } = await operator.output(rollback)
    return code === 0 || code === exitCodes.conflict
  })
  operator.expect(atFirstVersion)
}

/** Deploys a broken version of `diary`. If its data has changed, or a fault leaves that open, the operator steps in. */
export async function deployBrokenDiary(operator: SoakOperator, version: string): Promise<void> {
  const deploy = operator.deployCommand('diary', version)
  let isPaused = false
  await operator.insist(`the failure of ${version}`, async () => {
    const { code, out, err } = await operator.output(deploy)
    if (code === 0) operator.history.acceptedBrokenVersions.push(version)
    isPaused = code === exitCodes.error && /was not rolled back, because/.test(out + err)
    return code === 0 || code === exitCodes.rolledBack || isPaused
  })

  // The release has confirmed no write, so only the lack of a restore point excuses a loss.
  if (isPaused && !(await returnDiary(operator))) {
    operator.history.restores.push({ service: 'diary_db', startMs: 0, endMs: Date.now() })
  }
  operator.expect(diaryAtFirstVersion)
}

/** Deploys a good version, and returns to its restore point. That gives up the writes since the deploy began. */
export async function deployAndReturnData(operator: SoakOperator, version: string): Promise<void> {
  const startMs = Date.now()
  await operator.insist(operator.deployCommand('diary', version))
  await returnDiary(operator)
  operator.history.restores.push({ service: 'diary_db', startMs, endMs: Date.now() })
  operator.expect(diaryAtFirstVersion)
}

/** Brings `diary` back to its first version. Returns false if there was no restore point, as after a move. */
async function returnDiary(operator: SoakOperator): Promise<boolean> {
  const rollback = 'stack rollback --data --yes diary'
  let hasData = true
  await operator.insist(rollback, async () => {
    const { code } = await operator.output(rollback)
    if (code !== exitCodes.conflict) return code === 0

    const phase = await readPhase(operator)
    if (phase !== 'none' && phase !== 'skipped' && phase !== 'aborted') return phase === 'restored'
    hasData = false
    return true
  })
  if (!hasData) await operator.insist(operator.deployCommand('diary', '0'))
  return hasData
}

/** Returns the phase of the restore point of the newest release of `diary`, or null if no manager answers. */
async function readPhase(
  operator: SoakOperator,
): Promise<RestorePointReport['Phase'] | 'none' | null> {
  const manager = await operator.findManager()
  const read = async () => {
    const [newest] = await operator.get<ReleaseRecord[]>(manager, '/mesh/releases/diary')
    const path = `/mesh/releases/diary/progress?number=${newest?.Number}`
    return (await operator.get<ReleaseProgress>(manager, path)).RestorePoint?.Phase ?? 'none'
  }
  return read().catch(() => null)
}
