//! A backup repository that is damaged, or shared with restic. The steps are in `docker/backup-repository.sh`.

mod extended {
    use crate::docker::{run, start};
    use crate::support::tool;

    fn run_steps(steps: &str) {
        let (mut cluster, restic) = (start(|_| String::new()), tool("restic/bin/restic").display().to_string());
        run(&mut cluster, &format!(". $SCENARIOS/backup-repository.sh; prepare; {steps}"), &[("RESTIC", &restic)]);
    }

    #[test]
    fn damage_is_found_and_repaired_so_that_restic_accepts_the_repository() {
        run_steps("repair_damage");
    }

    #[test]
    fn bireme_and_restic_respect_the_locks_of_each_other() {
        run_steps("share_with_restic");
    }
}
