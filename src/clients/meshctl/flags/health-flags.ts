import { usageError } from '../session/command-error.ts'
import { containerPath, valueAt, valueFlags, withValue, type FlagSpec } from './flag-specs.ts'
import { booleanOptions } from './flag-values.ts'
import { parseCount, parseDurationNs } from './value-parsers.ts'

const disableFlag = 'no-healthcheck'
const testPath = containerPath('Healthcheck', 'Test')

const parseShellTest = (_flag: string, text: string): readonly string[] | undefined =>
  text === '' ? undefined : ['CMD-SHELL', text]

const settings = valueFlags(containerPath('Healthcheck'), {
  Test: ['--health-cmd <command>', "Shell command that checks the task's health", parseShellTest],
  Interval: ['--health-interval <duration>', 'Time between health checks', parseDurationNs],
  Timeout: ['--health-timeout <duration>', 'Maximum time for one health check', parseDurationNs],
  Retries: ['--health-retries <count>', 'Failures in a row that make a task unhealthy', parseCount],
  StartPeriod: [
    '--health-start-period <duration>',
    'Startup time during which failed checks do not count',
    parseDurationNs,
  ],
  StartInterval: [
    '--health-start-interval <duration>',
    'Time between health checks during the start period',
    parseDurationNs,
  ],
})

const settingNames = settings
  .flatMap(({ options }) => options('create'))
  .map((option) => option.name())

/**
 * The flag `--no-healthcheck`. Any `--health-*` flag re-enables a disabled check, with the image's
 * command unless it sets one.
 */
const noHealthcheckFlag: FlagSpec = {
  options: () => booleanOptions(`--${disableFlag}`, "Disable all health checks, also the image's"),
  apply(spec, flags) {
    const hasSettings = flags.has(...settingNames)
    if (flags.isOn(disableFlag) === true) {
      if (hasSettings) throw usageError(`--${disableFlag} cannot be combined with --health-* flags`)
      return withValue(spec, containerPath('Healthcheck'), { Test: ['NONE'] })
    }
    const [kind] = (valueAt(spec, testPath) ?? []) as readonly string[]
    return hasSettings && kind === 'NONE' ? withValue(spec, testPath, undefined) : spec
  },
}

/** The flags that set a container's `Healthcheck`. */
export const healthFlags: readonly FlagSpec[] = [noHealthcheckFlag, ...settings]
