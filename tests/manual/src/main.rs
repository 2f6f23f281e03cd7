//! The program `bank` of the manual, for the script `commands`.

use bank::Bank;

fn main() -> std::process::ExitCode {
    paxos_app::program::<Bank>().deliver(Bank::RECEIPTS, async |_, _| Ok(())).run()
}
