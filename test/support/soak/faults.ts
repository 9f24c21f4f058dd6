// What goes wrong in the soak test. A new kind of fault adds a row.
import type { SoakMachine } from './machine.ts'

/** Where a fault strikes, and for how long. */
interface FaultScene {
  readonly machine: SoakMachine
  /** The other end of a link. */
  readonly peer: SoakMachine
  /** Resolves when the fault is to end. */
  readonly hold: () => Promise<void>
}

/** Causes a fault, and resolves when it has been repaired. */
type SoakFault = (scene: FaultScene) => Promise<void>

const endDaemon =
  (signal: NodeJS.Signals): SoakFault =>
  async ({ machine, hold }) => {
    await machine.endDaemon(signal)
    await hold()
    machine.startDaemon()
  }

const jumpClock =
  (offsetSeconds: number): SoakFault =>
  async ({ machine, hold }) => {
    machine.setClock(offsetSeconds)
    await hold()
    machine.setClock(0)
  }

async function dropPackets({ machine, hold }: FaultScene, match: string): Promise<void> {
  const chain = `chain arriving { type filter hook prerouting priority -400; ${match} drop; }`
  await machine.run('nft', `table ip soak { ${chain}; }`)
  await hold()
  await machine.run('nft', 'delete table ip soak')
}

export const faults: Readonly<Record<string, SoakFault>> = {
  'restart the daemon': (scene) => endDaemon('SIGUSR2')({ ...scene, hold: async () => {} }),
  'stop the daemon and the ingress': endDaemon('SIGTERM'),
  'kill the daemon': endDaemon('SIGKILL'),
  async 'freeze the daemon'({ machine, hold }) {
    machine.signalDaemon('SIGSTOP')
    await hold()
    machine.signalDaemon('SIGCONT')
  },

  'kill the ingress': async ({ machine }) => machine.signalIngress(machine.ingressPid, 'SIGKILL'),
  async 'freeze the ingress'({ machine, hold }) {
    const pid = machine.ingressPid
    machine.signalIngress(pid, 'SIGSTOP')
    await hold()
    machine.signalIngress(pid, 'SIGCONT')
  },

  async 'restart the engine'({ machine: { engine } }) {
    await engine.shutDown()
    await engine.restart()
  },
  async 'kill the engine'({ machine: { engine }, hold }) {
    await engine.crash()
    await hold()
    await engine.restart()
  },
  async 'freeze the engine'({ machine: { engine }, hold }) {
    engine.hang()
    await hold()
    engine.resume()
  },

  async 'stall the node'({ machine, hold }) {
    const pid = machine.ingressPid
    machine.signalDaemon('SIGSTOP')
    machine.signalIngress(pid, 'SIGSTOP')
    machine.engine.hang()
    await hold()
    machine.engine.resume()
    machine.signalIngress(pid, 'SIGCONT')
    machine.signalDaemon('SIGCONT')
  },

  async 'cut the power'({ machine, hold }) {
    await machine.cutPower()
    await hold()
    machine.lan.setPlugged(machine.number, true)
    await machine.boot()
  },
  async 'fill the disk'({ machine, hold }) {
    using _ = machine.disk.fill()
    await hold()
  },

  async 'pull the cable'({ machine: { lan, number }, hold }) {
    lan.setPlugged(number, false)
    await hold()
    lan.setPlugged(number, true)
  },
  async 'silence the link'({ machine: { lan, number }, hold }) {
    lan.setSilent(number, true)
    await hold()
    lan.setSilent(number, false)
  },
  'drop all that arrives': (scene) => dropPackets(scene, 'iifname eth0'),
  'drop what one peer sends': (scene) =>
    dropPackets(scene, `ip saddr ${scene.peer.daemon.address}`),

  'set the clock ahead': jumpClock(2 * 3600),
  'set the clock back': jumpClock(-600),
}
