import type { Command } from 'commander'
import { checkOptions } from '../access/flags.ts'
import { imageOptions } from '../rollout/image-pin.ts'
import { withWaitFlags } from '../rollout/wait.ts'
import { showNamedLogs } from './logs.ts'
import { addServiceQueries } from './queries.ts'
import { rebalanceServices } from './rebalance.ts'
import { previewService, promoteService } from './releases.ts'
import {
  createService,
  removeServices,
  restartServices,
  rollBackService,
  runJob,
  scaleServices,
  updateService,
} from './service.ts'
import { setServicesState, wakeServices } from './start-stop.ts'
import { withLogFlags, withOptions } from '../flags/common-flags.ts'
import { booleanOptions } from '../flags/flag-values.ts'
import { withSpecFlags } from '../flags/service-spec.ts'
import type { WithSession } from '../session/session.ts'

/** The flags that only `service update` has and that do not change a field of the spec. */
const updateOptions = booleanOptions('--rollback', 'Revert to the previous spec')

/** Declares `meshctl service` and its subcommands. */
export function addServiceCommands(program: Command, withSession: WithSession): void {
  const service = program.command('service').description('Manage services')
  service.enablePositionalOptions()

  const create = service
    .command('create <image> [args...]')
    .description('Create a service (arguments after the image go to the container)')
    .passThroughOptions()
  withWaitFlags(withOptions(withSpecFlags(create, 'create'), [...imageOptions, ...checkOptions]))
    .addHelpText('after', '\nExample:\n  meshctl service create --name web -p 8080:80 nginx:1')
    .action(withSession(createService))

  addServiceQueries(service, withSession)
  withLogFlags(service.command('logs <service|task|stack>'))
    .description('Print the logs of a service, task or stack')
    .option('--details', 'Include the attributes added by the log driver')
    .option('--raw', 'Print lines unchanged, without the task prefix')
    .option('--no-resolve', 'Print IDs instead of names')
    .option('--no-task-ids', 'Omit task IDs from the prefix')
    .option('--no-trunc', 'Print task IDs in full')
    .action(withSession(showNamedLogs))

  withWaitFlags(
    withOptions(
      service
        .command('scale <service=replicas...>')
        .description('Set the number of replicas of services'),
      checkOptions,
    ),
  )
    .addHelpText('after', '\nExample:\n  meshctl service scale web=5 api=2')
    .action(withSession(scaleServices))
  const update = service
    .command('update <service>')
    .description('Change a service and roll out the change')
  withWaitFlags(
    withOptions(withSpecFlags(update, 'update'), [
      ...updateOptions,
      ...imageOptions,
      ...checkOptions,
    ]),
  )
    .addHelpText('after', '\nExample:\n  meshctl service update --image nginx:2 web')
    .action(withSession(updateService))
  withWaitFlags(withOptions(service.command('rollback <service>'), checkOptions))
    .description('Revert a service to its previous spec')
    .option(
      '--data',
      'Also return its data to the restore point that `service update --image` has made',
    )
    .option('-y, --yes', 'Do not ask for confirmation')
    .action(withSession(rollBackService))

  withWaitFlags(service.command('promote <service>'))
    .description('Move a canary release on to its next step')
    .option('--full', 'Skip all remaining steps, and finish the update')
    .action(withSession(promoteService))
  service
    .command('preview <service>')
    .summary('Print a token for trying a canary')
    .description(
      'Print a token for trying the new version of a canary; send it in the header or cookie mesh-preview',
    )
    .option('-q, --quiet', 'Print only the token')
    .action(withSession(previewService))

  withWaitFlags(service.command('rebalance [service|stack...]'))
    .description(
      'Move running tasks to emptier nodes, one at a time (default: all stateless services)',
    )
    .action(withSession(rebalanceServices))
  withWaitFlags(service.command('run <job>'))
    .description('Run a job now, without changing it')
    .showHelpAfterError('try: name only a job, or use `meshctl run SERVICE COMMAND`')
    .action(withSession(runJob))
  withWaitFlags(service.command('restart <service|stack...>'))
    .summary('Replace the tasks of services in a rolling update')
    .description(
      'Replace the tasks of services in a rolling update. Unlike `update --force`, this keeps the version that a rollback returns to.',
    )
    .action(withSession(restartServices))
  withWaitFlags(service.command('start <service...>'))
    .description('Start services that were stopped')
    .action(withSession(setServicesState.bind(null, 'start')))
  withWaitFlags(service.command('stop <service...>'))
    .description('Stop all tasks of services, and keep the services for `service start`')
    .action(withSession(setServicesState.bind(null, 'stop')))
  withWaitFlags(service.command('wake <service|stack...>'))
    .description('Start services that are asleep because of the label mesh.sleep')
    .action(withSession(wakeServices))

  withOptions(service.command('rm <service...>'), checkOptions)
    .description('Remove services')
    .action(withSession(removeServices))
}
