//! `alarm`: lists and clears alarms.

use super::page::{Format, Page};
use crate::{
    client::{Client, call::rpc},
    failure::Failure,
};
use anyhow::Result;
use clap::Subcommand;
use quorate_web::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, alarm_request::AlarmAction,
    maintenance_client::MaintenanceClient,
};

#[derive(Subcommand, PartialEq, Eq, Debug)]
pub enum Request {
    /// Print all alarms
    List,
    /// Clear all alarms, and print them
    Disarm,
}

pub async fn run(client: &Client, page: &mut Page, request: Request) -> Result<()> {
    let mut shown = list(client).await?;
    if request == Request::Disarm {
        for AlarmMember { member_id, alarm } in std::mem::take(&mut shown).alarms {
            let request = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            shown.alarms.extend(rpc!(client, Write, MaintenanceClient::alarm, request)?.alarms);
        }
    }
    match page.format() {
        Format::Simple => {
            for alarm in &shown.alarms {
                if alarm.member_id != 0 {
                    page.write(format!("memberID:{} ", alarm.member_id));
                }
                page.write("alarm:").line(alarm.alarm().as_str_name());
            }
        }
        Format::Fields => {
            page.header(shown.header);
            for alarm in &shown.alarms {
                page.id_field("MemberID", alarm.member_id);
                page.field("AlarmType", alarm.alarm().as_str_name());
                page.line("");
            }
        }
        _ => page.encoded(&shown),
    }
    Ok(())
}

pub async fn list(client: &Client) -> Result<AlarmResponse, Failure> {
    rpc!(client, Read, MaintenanceClient::alarm, AlarmRequest::default())
}
