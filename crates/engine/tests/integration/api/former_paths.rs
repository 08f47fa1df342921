//! Public paths of earlier releases still compile.

#[test]
fn seams_is_another_name_for_env() {
    let environment: pentad_engine::env::Environment = pentad_engine::seams::Environment::real();
    assert!(environment.background);
    assert_eq!(pentad_engine::seams::sim::SimDisk::new(1).operations(), 0);
}
