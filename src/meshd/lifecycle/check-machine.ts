// `meshctl doctor` on a daemon that is in no cluster.
import { engineReadersOf } from '#api/doctor/node-access.ts'
import type { LocalEngine } from '#api/server/local-engine.ts'
import { diagnoseMachine } from '#manager/health/machine-rules.ts'
import { startReachabilityResponder } from '#mesh/transport/control/reachability.ts'
import type { DoctorReport, Finding } from '#model/diagnosis/report.ts'
import { observeMachine } from '#node/doctor/observe-node.ts'
import { networkErrorOf } from '#node/network/host-faults.ts'
import { findRefusedRules } from '#node/network/host-support.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import type { Config } from '../config/config.ts'
import { explanationOf } from './explain-fault.ts'

/** Checks whether a node with this configuration can run here. It binds the cluster ports for a moment. */
export async function checkMachine(
  config: Config,
  engine: LocalEngine | null,
): Promise<DoctorReport> {
  const { dataDir, controlPort, gossipPort, dataPathPort } = config
  const portProblems = await tryPorts(config)
  const parts = { ...engineReadersOf(engine), dataDir, clock, networks: () => null }
  const refusal = engine && (await findRefusedRules())
  return diagnoseMachine(await observeMachine(parts, refusal ? networkErrorOf(refusal) : {}), {
    ports: `${controlPort}/tcp, ${gossipPort}/tcp, ${gossipPort}/udp and ${dataPathPort}/tcp`,
    portProblems,
    availableMib: Math.floor(process.availableMemory() / 2 ** 20),
  })
}

/** Binds the ports as a join does, and so stops at the first port that fails. */
async function tryPorts(config: Config): Promise<Finding[]> {
  const { listenAddr: host, controlPort, gossipPort, dataPathPort } = config
  const ports = { tcpPorts: [controlPort, gossipPort, dataPathPort], udpPort: gossipPort }
  try {
    const responder = await startReachabilityResponder({ ...ports, host, nonce: '' })
    await responder[Symbol.asyncDispose]()
    return []
  } catch (error) {
    const found = explanationOf(error)
    if (found === null) throw error
    return [{ severity: 'error', ...found }]
  }
}
